context_files = files('__init__.py', 'backend.py', 'calls.py', 'context.py', 'errors.py',
  'eviction.py', 'frames.py', 'gpu.py', 'local.py', 'mapping.py', 'serialize.py', 'worker.py')
foreach f : context_files
  fs.copyfile(f)
endforeach
install_data(context_files, install_dir: package_dir / 'contexts')
