corrections_files = files(
  '__init__.py',
  'corrections.py',
)
foreach f : corrections_files
  fs.copyfile(f)
endforeach
install_data(corrections_files, install_dir: package_dir / 'autosave' / 'corrections')
