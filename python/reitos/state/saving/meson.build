state_files = files(
  '__init__.py',
  'background_check.py',
  'cell_tracker.py',
  'changes.py',
  'coalesce.py',
  'effects.py',
  'flushing.py',
  'health.py',
  'held.py',
  'image_writer.py',
  'model_catalog.py',
  'model_files.py',
  'outlook.py',
  'oversized.py',
  'save_state.py',
  'saver.py',
  'stranded.py',
  'surroundings.py',
  'time_budget.py',
  'unsaved.py',
  'watchdog.py',
  'weight_files.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state/saving')
