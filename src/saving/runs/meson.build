runs_lib = static_library('runs',
  'run_catalog.c',
  'run_deletion.c',
  'run_files.c',
  'run_groups.c',
  'run_json.c',
  'run_pause.c',
  'run_saves.c',
  'run_state.c',
  'run_status.c',
  'run_table.c',
  'run_verification.c',
  dependencies: history)
runs = declare_dependency(link_with: runs_lib, dependencies: history)
