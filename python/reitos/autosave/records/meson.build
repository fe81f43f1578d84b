module_files = files(
  '__init__.py',
  'command.py',
  'fork_point.py',
  'history.py',
  'ladder.py',
  'markers.py',
  'savepoint.py',
  'verdict.py',
  'verification.py',
  'ways.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/records')
