module_files = files(
  '__init__.py',
  'comparison.py',
  'follower.py',
  'observation.py',
  'outputs.py',
  'places.py',
  'probes.py',
  'recorder.py',
  'samples.py',
  'service.py',
  'steps.py',
  'training.py',
  'verifier.py',
  'volatile.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/checking/witness')
