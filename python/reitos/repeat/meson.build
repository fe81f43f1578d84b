repeat_files = files(
  '__init__.py',
  'background.py',
  'cache.py',
  'cell_audit.py',
  'code_facts.py',
  'environment.py',
  'events.py',
  'file_audit.py',
  'frames.py',
  'host.py',
  'images.py',
  'imports.py',
  'launch.py',
  'notebook_state.py',
  'output_files.py',
  'planner.py',
  'process_state.py',
  'report.py',
  'session.py',
  'variables.py',
)
foreach f : repeat_files
  fs.copyfile(f)
endforeach
install_data(repeat_files, install_dir: package_dir / 'repeat')
