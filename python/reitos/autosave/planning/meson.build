planning_files = files(
  '__init__.py',
  'changes.py',
  'consent.py',
  'report.py',
)
foreach f : planning_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(planning_files, install_dir: package_dir / 'autosave' / 'planning')
