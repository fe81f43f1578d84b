resources_files = files(
  '__init__.py',
  'job_values.py',
  'known_keys.py',
  'broker_request.py',
  'cgroup.py',
  'gate.py',
  'group_kill.py',
  'pool_cuda.py',
  'private_pools.py',
  'ranks.py',
  'resource_reports.py',
  'resource_requests.py',
)
foreach f : resources_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(resources_files, install_dir: package_dir / 'resources')
