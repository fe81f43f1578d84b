module_files = files(
  '__init__.py',
  'further_steps.py',
  'interrupt_reach.py',
  'interrupt_scope.py',
  'interruption.py',
  'parking.py',
  'pause.py',
  'preemption.py',
  'shown_warnings.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/saving/stopping')
