state_files = files(
  '__init__.py',
  'code_map.py',
  'comprehensions.py',
  'definitions.py',
  'frame_reader.py',
  'liveness.py',
  'reentry.py',
  'remainder.py',
  'syntax.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state/frames')
