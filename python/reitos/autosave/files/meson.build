autosave_files = files(
  '__init__.py',
  'aside.py',
  'cell_record.py',
  'databases.py',
  'events.py',
  'file_clock.py',
  'format_1.py',
  'gaps.py',
  'holdings.py',
  'kept_copies.py',
  'large_files.py',
  'later_files.py',
  'named_files.py',
  'nodes.py',
  'other_writers.py',
  'plan.py',
  'records.py',
  'reopening.py',
  'rewind.py',
  'skipping.py',
  'spare_logs.py',
  'undo_log.py',
  'undo_space.py',
  'unseen_changes.py',
  'unseen_results.py',
  'without_log.py',
  'write_counter.py',
  'written_files.py',
)
foreach f : autosave_files
  fs.copyfile(f)
endforeach
install_data(autosave_files, install_dir: package_dir / 'autosave/files')
