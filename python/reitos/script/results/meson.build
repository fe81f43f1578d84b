results_files = files(
  '__init__.py',
  'inputs.py',
  'label.py',
  'lookup.py',
  'of_notebook.py',
  'of_script.py',
  'sending.py',
)
foreach f : results_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(results_files, install_dir: package_dir / 'script' / 'results')
