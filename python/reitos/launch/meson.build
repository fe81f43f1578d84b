launch_files = files(
  '__init__.py',
  'application.py',
  'fork_server.py',
  'forked.py',
  'installed.py',
  'package.py',
  'preload.py',
  'rejections.py',
  'sharing.py',
  'spawned.py',
  'stash.py',
  'threads.py',
  'variables.py',
)
foreach f : launch_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(launch_files, install_dir: package_dir / 'launch')
