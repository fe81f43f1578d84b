audit_program = declare_dependency(include_directories: src,
  link_with: static_library('audit_program', 'program.c', include_directories: src))
program_file_sources = child_environment_source + files('program.c', 'program_file.c')
audit_sources = children_sources + files('changes.c', 'files.c', 'keeping.c', 'log.c', 'network.c', 'processes.c',
  'program.c', 'program_file.c')
