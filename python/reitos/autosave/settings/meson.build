settings_files = files(
  '__init__.py',
  'scopes.py',
)
foreach f : settings_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(settings_files, install_dir: package_dir / 'autosave' / 'settings')
