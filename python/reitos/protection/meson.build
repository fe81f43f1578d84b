protection_files = files('__init__.py', 'kernelspecs.py', 'launcher.py', 'server.py', 'setting.py')
foreach f : protection_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(protection_files, install_dir: package_dir / 'protection')
