setup_files = files(
  '__init__.py',
  'devices.py',
  'effects.py',
  'file_calls.py',
  'follower.py',
  'job.py',
  'last_result.py',
  'limits.py',
  'lone_rank.py',
  'noise.py',
  'offline.py',
  'overlay.py',
  'pair.py',
  'program.py',
  'rerun.py',
  'route.py',
  'runners.py',
  'scratch.py',
  'session.py',
  'side_run.py',
)
foreach f : setup_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(setup_files, install_dir: package_dir / 'autosave' / 'setup')
