module_files = files(
  '__init__.py',
  'command_files.py',
  'job_end.py',
  'job_start.py',
  'runs_first.py',
  'step_choice.py',
  'step_files.py',
  'step_identity.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'script/steps')
