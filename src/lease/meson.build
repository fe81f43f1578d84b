lease_deps = [device, gate_common, sched, proc, wire]
lease_lib = static_library('lease',
  'broker_link.c',
  'broker_protocol.c',
  'checkpoint_helper.c',
  'checkpointer.c',
  'gate_server.c',
  'gpu_host.c',
  'gpu_job.c',
  'gpu_tenant.c',
  'hotplug.c',
  'lend.c',
  'remote.c',
  'remote_loan.c',
  'residency.c',
  'timeline.c',
  dependencies: lease_deps)
lease = declare_dependency(link_with: lease_lib, dependencies: lease_deps)
