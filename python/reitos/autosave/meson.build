autosave_files = files(
  '__init__.py',
  'before_pause.py',
  'boundaries.py',
  'call_stack.py',
  'cell_code.py',
  'command.py',
  'configuration_files.py',
  'constants.py',
  'continuation.py',
  'continued_output.py',
  'displays.py',
  'execution.py',
  'file_guard.py',
  'interrupts.py',
  'going_back.py',
  'lightning_display.py',
  'long_interval.py',
  'needs.py',
  'obstacle_log.py',
  'obstacles.py',
  'pause.py',
  'pending_graphs.py',
  'position.py',
  'progress.py',
  'redirection.py',
  'rewrites.py',
  'run_magic.py',
  'running_cell.py',
  'savepoints.py',
  'schedule.py',
  'service.py',
  'spared_work.py',
  'transcript.py',
  'watcher.py',
)
foreach f : autosave_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(autosave_files, install_dir: package_dir / 'autosave')
subdir('checks')
subdir('clocks')
subdir('corrections')
subdir('files')
subdir('inputs')
subdir('legacy')
subdir('merge')
subdir('planning')
