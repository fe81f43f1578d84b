module_files = files(
  '__init__.py',
  'attempt.py',
  'changes.py',
  'environment.py',
  'floor.py',
  'floor_route.py',
  'frames.py',
  'notebook.py',
  'notebook_way.py',
  'process.py',
  'running_blocks.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing/rebuild')
