children_files = files('__init__.py', 'child.py', 'handover.py', 'parent.py', 'runs.py',
  'same_script.py', 'sharing.py', 'waits.py')
foreach f : children_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(children_files, install_dir: package_dir / 'script' / 'children')
