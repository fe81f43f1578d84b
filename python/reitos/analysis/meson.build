analysis_files = files(
  '__init__.py',
  'cell.py',
  'clock.py',
  'clock_aliases.py',
  'clock_functions.py',
  'code.py',
  'mentions.py',
  'names.py',
  'own_warnings.py',
  'parsing.py',
  'plain_cells.py',
  'source.py',
)
foreach f : analysis_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(analysis_files, install_dir: package_dir / 'analysis')
