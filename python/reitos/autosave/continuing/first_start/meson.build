module_files = files(
  '__init__.py',
  'diversion.py',
  'first_calls.py',
  'first_view.py',
  'fresh_names.py',
  'outputs.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing/first_start')
