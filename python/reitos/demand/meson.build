demand_files = files(
  '__init__.py',
  'displaced_use.py',
  'file_search.py',
  'file_transfer.py',
  'in_job.py',
  'local_files.py',
  'mounts.py',
  'on_server.py',
  'prediction.py',
  'profile.py',
  'remote_gpu.py',
  'repeated_output.py',
  'service.py',
  'side_effects.py',
  'suspension.py',
  'tcp_activity.py',
)
foreach f : demand_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(demand_files, install_dir: package_dir / 'demand')
