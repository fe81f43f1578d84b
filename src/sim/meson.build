sim_lib = static_library('sim', 'plot.c', 'sim.c', 'stats.c', 'synth.c', 'trace.c', 'trace_format.c', dependencies: [sched, device])
sim = declare_dependency(link_with: sim_lib, dependencies: [sched, device])
