tuning_files = files('__init__.py', 'assignment.py', 'baselines.py', 'coordinator.py', 'devices.py', 'ranking.py',
  'remote_trial.py', 'run_times.py', 'spaces.py', 'storage.py', 'trial_server.py', 'tune.py')
foreach f : tuning_files
  fs.copyfile(f)
endforeach
install_data(tuning_files, install_dir: package_dir / 'tuning')
