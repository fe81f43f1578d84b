cluster_deps = [gateway, node]
cluster_lib = static_library('cluster',
  'agree.c',
  'balance.c',
  'cell_files.c',
  'cell_target.c',
  'cluster.c',
  'copies.c',
  'demand.c',
  'drain.c',
  'fence.c',
  'move.c',
  'relaunch.c',
  'room.c',
  'shim_relay.c',
  'takeover.c',
  'transfer.c',
  dependencies: cluster_deps)
cluster = declare_dependency(link_with: cluster_lib, dependencies: cluster_deps)
