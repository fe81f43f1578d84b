module_files = files(
  '__init__.py',
  'episodes.py',
  'lasting_obstacle.py',
  'needs.py',
  'obstacle_log.py',
  'obstacles.py',
  'pending_graphs.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/checking/reach')
