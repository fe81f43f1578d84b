state_files = files(
  '__init__.py',
  'channel.py',
  'codes.py',
  'container_layer.py',
  'link.py',
  'mirror_lag.py',
  'mirror_status.py',
  'save_queue.py',
  'sender.py',
  'snapshot_plan.py',
  'spill.py',
  'streaming.py',
  'witness_store.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state/daemon')
