kernel_names_files = files('__init__.py', 'kernelspecs.py', 'launcher.py', 'listing.py', 'remaining_data.py',
  'server.py', 'setting.py')
foreach f : kernel_names_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(kernel_names_files, install_dir: package_dir / 'kernel_names')
