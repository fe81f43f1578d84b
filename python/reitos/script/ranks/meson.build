module_files = files(
  '__init__.py',
  'address.py',
  'hosts.py',
  'layout.py',
  'mirrored.py',
  'mpi_calls.py',
  'notices.py',
  'other_channels.py',
  'other_size.py',
  'rank.py',
  'roll_call.py',
  'rounds.py',
  'set_up.py',
  'shared_undo.py',
  'task_store.py',
  'tasks.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'script/ranks')
