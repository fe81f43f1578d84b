pool_deps = [wire]
pool_lib = static_library('pool',
  'executor.c',
  'journal.c',
  'planner.c',
  'policy.c',
  'pool.c',
  'redfish.c',
  'redfish_resource.c',
  'redfish_session.c',
  'report.c',
  'request.c',
  'simulated.c',
  'table.c',
  dependencies: pool_deps)
pool = declare_dependency(link_with: pool_lib, dependencies: pool_deps)
