module_files = files(
  '__init__.py',
  'attempt.py',
  'command.py',
  'inputs.py',
  'outcome.py',
  'slurm_job.py',
  'supervisor.py',
  'witness.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'script/supervision')
