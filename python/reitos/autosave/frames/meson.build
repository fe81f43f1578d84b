module_files = files(
  '__init__.py',
  'boundaries.py',
  'call_stack.py',
  'cell_code.py',
  'constants.py',
  'context.py',
  'displays.py',
  'learning.py',
  'lightning_display.py',
  'live_counters.py',
  'loop_counts.py',
  'loss.py',
  'module_texts.py',
  'position.py',
  'progress.py',
  'redirection.py',
  'run_magic.py',
  'transcript.py',
  'watcher.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/frames')
