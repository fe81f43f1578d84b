lease_deps = [device, gate_common, sched, proc]
lease_lib = static_library('lease',
  'checkpoint_helper.c',
  'checkpointer.c',
  'gate_server.c',
  'gpu_host.c',
  'gpu_job.c',
  'gpu_tenant.c',
  'lend.c',
  'residency.c',
  dependencies: lease_deps)
lease = declare_dependency(link_with: lease_lib, dependencies: lease_deps)
