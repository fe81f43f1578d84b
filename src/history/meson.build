history_deps = [meta, state]
history_lib = static_library('history',
  'forget.c',
  'head.c',
  'limit.c',
  'lineage.c',
  'publish.c',
  'retention.c',
  'stateask.c',
  'statechan.c',
  'statecheck.c',
  'statejob.c',
  'upload.c',
  dependencies: history_deps)
history = declare_dependency(link_with: history_lib, dependencies: history_deps)
