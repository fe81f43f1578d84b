script_drill_files = files('__init__.py', 'attempt.py', 'command.py', 'in_program.py', 'supervisor.py')
foreach f : script_drill_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(script_drill_files, install_dir: package_dir / 'script/drill')
