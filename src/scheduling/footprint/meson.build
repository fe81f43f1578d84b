footprint_deps = [device, proc]
footprint_lib = static_library('footprint',
  'claim.c',
  'driver_watch.c',
  'gpu_meter.c',
  'sampler.c',
  'tally.c',
  'tree_meter.c',
  dependencies: footprint_deps)
footprint = declare_dependency(link_with: footprint_lib, dependencies: footprint_deps)
