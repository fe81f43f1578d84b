repeat_files = files(
  '__init__.py',
  'background.py',
  'cell_audit.py',
  'file_audit.py',
  'frames.py',
  'images.py',
  'imports.py',
  'job_identifiers.py',
  'launch.py',
  'leftovers.py',
  'library_use.py',
  'lock_files.py',
  'namespace_watch.py',
  'native_state.py',
  'notebook_state.py',
  'open_logs.py',
  'output_files.py',
  'planner.py',
  'process_state.py',
  'report.py',
  'rollback.py',
  'secret_references.py',
  'session.py',
  'task_session.py',
  'unseeded.py',
  'variables.py',
  'widget_updates.py',
)
foreach f : repeat_files
  fs.copyfile(f)
endforeach
install_data(repeat_files, install_dir: package_dir / 'repeat')
