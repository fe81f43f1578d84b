wording_files = files(
  '__init__.py',
  'catalogue.py',
  'losses.py',
  'messages.py',
)
foreach f : wording_files
  fs.copyfile(f)
endforeach
install_data(wording_files, install_dir: package_dir / 'wording')
