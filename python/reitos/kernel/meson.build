kernel_files = files(
  '__init__.py',
  'cell_drill.py',
  'cell_events.py',
  'cell_outcome.py',
  'cell_status.py',
  'current.py',
  'debugger.py',
  'event_guard.py',
  'final_save.py',
  'first_request.py',
  'hidden_gpus.py',
  'guest_keeper.py',
  'hosted_commands.py',
  'keeper.py',
  'kernel.py',
  'kernel_hooks.py',
  'kernel_host.py',
  'lease_watch.py',
  'pause_request.py',
  'resume.py',
  'status_file.py',
  'native_readers.py',
  'stepping_aside.py',
  'subshells.py',
  'timed_cells.py',
  'unfinished.py',
  'used_paths.py',
  'widget_states.py',
)
foreach f : kernel_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(kernel_files, install_dir: package_dir / 'kernel')
