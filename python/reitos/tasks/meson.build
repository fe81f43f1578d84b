task_files = files('__init__.py', 'accesses.py', 'cache.py', 'console.py', 'dask_hooks.py', 'executor_hooks.py',
  'fingerprint.py', 'map_cache.py', 'random_streams.py', 'session.py', 'store.py')
foreach f : task_files
  fs.copyfile(f)
endforeach
install_data(task_files, install_dir: package_dir / 'tasks')
