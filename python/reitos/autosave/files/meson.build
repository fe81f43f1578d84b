module_files = files(
  '__init__.py',
  'activity.py',
  'aside.py',
  'cell_logs.py',
  'cell_record.py',
  'databases.py',
  'events.py',
  'file_clock.py',
  'first_states.py',
  'fork_claims.py',
  'format_1.py',
  'gaps.py',
  'holdings.py',
  'import_writers.py',
  'journal.py',
  'kept_copies.py',
  'later_files.py',
  'library_rows.py',
  'module_files.py',
  'named_files.py',
  'nodes.py',
  'observer.py',
  'other_writers.py',
  'records.py',
  'removed_paths.py',
  'reopening.py',
  'repairs.py',
  'rewind.py',
  'series.py',
  'spare_logs.py',
  'stored.py',
  'undo_log.py',
  'undo_space.py',
  'undo_steps.py',
  'without_log.py',
  'written_files.py',
  'written_paths.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/files')
subdir('checks')
subdir('imports')
subdir('inputs')
subdir('views')
