module_files = files(
  '__init__.py',
  'attempts.py',
  'launch_command.py',
  'pause_answer.py',
  'progress_watch.py',
  'publisher.py',
  'record_file.py',
  'stall_report.py',
  'stalls.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/saving/status')
