front_end_files = files('__init__.py', 'calls.py', 'commands.py', 'front_end.py')
foreach f : front_end_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(front_end_files, install_dir: package_dir / 'script' / 'front_ends')
