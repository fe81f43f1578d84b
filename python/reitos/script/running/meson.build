module_files = files(
  '__init__.py',
  'console_logs.py',
  'ending.py',
  'finalizers.py',
  'host.py',
  'in_cell.py',
  'in_program.py',
  'run.py',
  'script_pause.py',
  'signals.py',
  'status.py',
  'step_watch.py',
  'store_process.py',
  'time_limit.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'script/running')
