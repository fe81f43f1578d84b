gpu_deps = [lease, gate_common]
gpu_lib = static_library('gpu',
  'checkpoint_driver.c',
  'checkpoint_helper.c',
  'checkpoint_probe.c',
  'checkpointer.c',
  'driver_trust.c',
  'gate_server.c',
  'gpu_host.c',
  'gpu_job.c',
  'gpu_tenant.c',
  'handover_cost.c',
  'suspender.c',
  'tenant_checkpoint.c',
  'tenant_memory.c',
  'tenant_shortage.c',
  'tenant_visibility.c',
  dependencies: gpu_deps)
gpu = declare_dependency(link_with: gpu_lib, dependencies: gpu_deps)
