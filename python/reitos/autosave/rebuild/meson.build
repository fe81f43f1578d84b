rebuild_files = files(
  '__init__.py',
  'arrays.py',
  'attempt.py',
  'copies.py',
  'diversion.py',
  'first_calls.py',
  'first_view.py',
  'follower.py',
  'frames.py',
  'fresh_names.py',
  'graph.py',
  'loading.py',
  'open_logs.py',
  'outputs.py',
  'pairing.py',
  'pairs.py',
  'process.py',
  'protocols.py',
  'route.py',
  'service.py',
  'ways.py',
  'worker_datasets.py',
  'worker_images.py',
  'worker_link.py',
  'worker_pipes.py',
  'worker_registry.py',
  'worker_state.py',
  'workers.py',
)
foreach f : rebuild_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(rebuild_files, install_dir: package_dir / 'autosave/rebuild')
