wording_files = files(
  '__init__.py',
  'catalogue.py',
  'details.py',
  'losses.py',
  'messages.py',
  'sizes.py',
  'stored_reasons.py',
)
foreach f : wording_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(wording_files, install_dir: package_dir / 'wording')
