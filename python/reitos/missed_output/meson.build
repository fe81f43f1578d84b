missed_output_files = files('__init__.py', 'adoption.py',
  'cells.py',
  'notebooks.py', 'server.py', 'watcher.py')
foreach f : missed_output_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(missed_output_files, install_dir: package_dir / 'missed_output')
