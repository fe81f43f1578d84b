audit_program = declare_dependency(include_directories: src,
  link_with: static_library('audit_program', 'program.c', include_directories: src))
audit_sources = files('changes.c', 'files.c', 'keeping.c', 'log.c', 'network.c', 'processes.c', 'program.c')
