broker_deps = [lease, meta]
broker_lib = static_library('broker',
  'account.c',
  'broker.c',
  'client.c',
  'lease.c',
  'ledger.c',
  'metrics.c',
  'process.c',
  'query.c',
  'recovery.c',
  'revocation.c',
  'site.c',
  'site_usage.c',
  'status.c',
  'unleased.c',
  dependencies: broker_deps)
broker = declare_dependency(link_with: broker_lib, dependencies: broker_deps)
