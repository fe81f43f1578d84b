rank_files = files('__init__.py', 'agreement.py', 'hosts.py', 'launch.py', 'local_meeting.py', 'meeting.py',
                   'mirrored.py', 'outcomes.py', 'rank.py', 'shared_undo.py', 'store.py')
rank_files += files('other_channels.py', 'roll_call.py', 'task_store.py', 'tasks.py')
rank_files += files('notices.py', 'rounds.py')
rank_files += files('address.py', 'layout.py', 'mpi_calls.py', 'set_up.py')
foreach f : rank_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(rank_files, install_dir: package_dir / 'script' / 'ranks')
