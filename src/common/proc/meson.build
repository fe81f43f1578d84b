proc_deps = [base]
proc_lib = static_library('proc',
  'attributes.c',
  'host_memory.c',
  'kproc.c',
  'kproc_sweep.c',
  'kproc_tree.c',
  'ksender.c',
  'pageout.c',
  dependencies: proc_deps)
proc = declare_dependency(link_with: proc_lib, dependencies: proc_deps)
