module_files = files(
  '__init__.py',
  'callers.py',
  'command_line.py',
  'dry_run.py',
  'earlier_attempts.py',
  'failures.py',
  'installed_commands.py',
  'invocation.py',
  'job.py',
  'launch.py',
  'mirror_wait.py',
  'notify.py',
  'origin.py',
  'outcomes.py',
  'preload.py',
  'restarts.py',
  'run_file.py',
  'run_identity.py',
  'runs.py',
  'slurm_time.py',
  'source.py',
  'step.py',
  'step_command.py',
  'torchrun_grace.py',
  'undo_folder.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'script/common')
