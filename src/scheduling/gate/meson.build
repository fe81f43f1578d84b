# The library is loaded into programs that have no sanitizer runtime, and its dlsym must end in a
# tail call. The pure parts are also built normally, for the shim and for sanitized tests.
gate_common_sources = files('classify.c', 'ledger.c', 'named_gpus.c', 'visible.c')
gate_common = declare_dependency(include_directories: src,
  link_with: static_library('gate_common', gate_common_sources, include_directories: src))
gate_sources = gate_common_sources + files('client.c', 'command_line.c',
  'connection.c', 'device_cache.c', 'exports.c', 'hooks.c', 'lookup.c', 'meter.c', 'nvml_index.c',
  'nvml_memory.c', 'own_cache.c', 'pools.c', 'query_cache.c', 'runtime.c', 'thunks.c', 'trim.c')
gate_sources += children_sources + files('claims.c', 'inheritance.c', 'returning.c', 'self_restore.c')
gate_sources += files('backing.c', 'boundaries.c', 'driver_calls.c', 'offload.c',
  'region_sharing.c', 'regions.c')
gate_args = ['-fno-sanitize=all', '-foptimize-sibling-calls', '-g1']
