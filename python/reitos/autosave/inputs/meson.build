inputs_files = files(
  '__init__.py',
  'changed.py',
  'run_inputs.py',
)
foreach f : inputs_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(inputs_files, install_dir: package_dir / 'autosave' / 'inputs')
