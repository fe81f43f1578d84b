carry_files = files(
  '__init__.py',
  'arrival.py',
  'contents.py',
  'inventory.py',
  'manifest.py',
  'origin.py',
  'path_rules.py',
  'receiver.py',
  'repeats.py',
  'requirements.py',
  'selection.py',
  'sender.py',
  'service.py',
  'size_limit.py',
  'variables.py',
)
foreach f : carry_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(carry_files, install_dir: package_dir / 'carry')
