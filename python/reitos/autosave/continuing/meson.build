module_files = files(
  '__init__.py',
  'acceptance.py',
  'answers.py',
  'continuation.py',
  'continued_output.py',
  'file_guard.py',
  'load_failures.py',
  'loader_replay.py',
  'repeated_requests.py',
  'spared_work.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing')
subdir('comparing')
subdir('corrections')
subdir('first_start')
subdir('following')
subdir('forking')
subdir('legacy')
subdir('merge')
subdir('rebuild')
subdir('resizing')
subdir('settings')
subdir('setup')
