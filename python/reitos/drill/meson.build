drill_files = files('__init__.py', 'comeback.py', 'report.py', 'savepoint.py')
foreach f : drill_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(drill_files, install_dir: package_dir / 'drill')
