isolation_files = files(
  '__init__.py',
  'call_filter.py',
  'confinement.py',
  'landlock.py',
  'library_guard.py',
  'own_files.py',
  'own_processes.py',
  'read_only.py',
)
foreach f : isolation_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(isolation_files, install_dir: package_dir / 'isolation')
