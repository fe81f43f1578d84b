stepping_files = files('__init__.py', 'leaving.py', 'origin.py', 'queue_link.py', 'seat.py')
foreach f : stepping_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(stepping_files, install_dir: package_dir / 'script' / 'stepping')
