setup_files = files(
  '__init__.py',
  'follower.py',
  'job.py',
  'pair.py',
  'program.py',
  'rerun.py',
  'route.py',
  'runners.py',
  'scratch.py',
)
foreach f : setup_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(setup_files, install_dir: package_dir / 'autosave' / 'setup')
