lease_deps = [device, sched, proc]
lease_lib = static_library('lease',
  'lend.c',
  dependencies: lease_deps)
lease = declare_dependency(link_with: lease_lib, dependencies: lease_deps)
