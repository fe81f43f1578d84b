module_files = files(
  '__init__.py',
  'changed_lines.py',
  'changes.py',
  'consent.py',
  'report.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/planning')
