merge_files = files(
  '__init__.py',
  'frame_locals.py',
  'history.py',
  'later_changes.py',
  'loop_code.py',
  'markers.py',
  'no_effect.py',
  'objects.py',
  'process.py',
  'references.py',
  'stored.py',
  'trainer_settings.py',
  'values.py',
  'variables.py',
)
foreach f : merge_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(merge_files, install_dir: package_dir / 'autosave' / 'merge')
