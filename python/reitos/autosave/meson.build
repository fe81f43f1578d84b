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
  'interrupts.py',
  'going_back.py',
  'lightning_display.py',
  'obstacles.py',
  'pause.py',
  'pending_graphs.py',
  'position.py',
  'progress.py',
  'redirection.py',
  'run_magic.py',
  'running_cell.py',
  'savepoints.py',
  'schedule.py',
  'service.py',
  'transcript.py',
  'watcher.py',
)
foreach f : autosave_files
  fs.copyfile(f)
endforeach
install_data(autosave_files, install_dir: package_dir / 'autosave')
subdir('corrections')
subdir('files')
subdir('legacy')
subdir('merge')
