settings_files = files(
  '__init__.py',
  'conflicts.py',
  'differences.py',
  'digests.py',
  'edit.py',
  'fields.py',
  'iterators.py',
  'kinds.py',
  'lines.py',
  'matching.py',
  'naming.py',
  'outline.py',
  'parcel.py',
  'scopes.py',
  'transplant.py',
)
foreach f : settings_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(settings_files, install_dir: package_dir / 'autosave' / 'settings')
