witness_files = files(
  '__init__.py',
  'verification.py',
)
foreach f : witness_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(witness_files, install_dir: package_dir / 'autosave/witness')
