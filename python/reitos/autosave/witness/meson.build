witness_files = files(
  '__init__.py',
  'comparison.py',
  'follower.py',
  'observation.py',
  'places.py',
  'probes.py',
  'recorder.py',
  'results.py',
  'samples.py',
  'service.py',
  'steps.py',
  'storage.py',
  'verification.py',
  'verifier.py',
  'volatile.py',
)
foreach f : witness_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(witness_files, install_dir: package_dir / 'autosave/witness')
