module_files = files(
  '__init__.py',
  'attempt.py',
  'loop_names.py',
  'passes.py',
  'plan.py',
  'route.py',
  'sharding.py',
  'slots.py',
  'trainers.py',
  'transfer.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing/resizing')
