lease_deps = [device, gate_common, sched, proc, wire]
lease_lib = static_library('lease',
  'broker_link.c',
  'broker_protocol.c',
  '../gpu/checkpoint_helper.c',
  '../gpu/checkpointer.c',
  '../gpu/gate_server.c',
  '../gpu/gpu_host.c',
  '../gpu/gpu_job.c',
  '../gpu/gpu_tenant.c',
  'hotplug.c',
  'lend.c',
  'remote.c',
  'remote_loan.c',
  'residency.c',
  'timeline.c',
  dependencies: lease_deps)
lease = declare_dependency(link_with: lease_lib, dependencies: lease_deps)
