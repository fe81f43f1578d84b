plot_deps = [base, cc.find_library('m')]
plot_lib = static_library('plot', 'plot/plot.c', dependencies: plot_deps)
plot = declare_dependency(link_with: plot_lib, dependencies: plot_deps)
subdir('python/reitos/audit')
subdir('python/reitos/tasks')
