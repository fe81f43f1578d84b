serving_deps = [wire, sim, sticky, cc.find_library('m')]
serving_lib = static_library('serving', 'bench.c', 'kserve.c', 'kserve_client.c', 'loadgen.c',
  'peak.c', 'placement.c', 'report.c', 'report_plot.c', 'schedule.c', 'sticky_client.c', 'verdict.c', dependencies: serving_deps)
serving = declare_dependency(link_with: serving_lib, dependencies: serving_deps)
