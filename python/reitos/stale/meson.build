stale_files = files(
  '__init__.py',
  'absorbed.py',
  'analysis.py',
  'assignments.py',
  'branches.py',
  'constants.py',
  'continued.py',
  'matching.py',
  'model.py',
  'plan.py',
  'rebinding.py',
  'rewind.py',
  'service.py',
  'settings.py',
  'since_save.py',
  'syntax.py',
)
foreach f : stale_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(stale_files, install_dir: package_dir / 'stale')
