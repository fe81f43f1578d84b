sim_lib = static_library('sim', 'costs.c', 'host.c', 'processes.c', 'sim.c', 'stats.c', 'synth.c', 'trace.c', 'trace_format.c',
  'trace_builder.c', 'trace_nvidia_smi.c', 'trace_sacct.c', dependencies: [sched, device])
sim = declare_dependency(link_with: sim_lib, dependencies: [sched, device])
