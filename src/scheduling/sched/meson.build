sched_lib = static_library('sched', 'choose.c', 'forecast.c', 'groups.c', 'headroom.c', 'need.c', 'place.c', 'placement.c', 'planner.c',
  'queue.c', 'request.c', 'residents.c', 'residues.c', 'sched.c', 'slots.c', 'suspension.c', 'turns.c',
  'users.c', 'victims.c', 'yield.c', 'policies/batch.c', 'policies/cull.c',
  'policies/fair_share.c', 'policies/las.c', 'policies/on_demand.c', 'policies/oracle.c', 'policies/replicated.c',
  'policies/guarantee.c', 'policies/reserve.c', dependencies: [base, cc.find_library('m')],
  c_args: cc.get_supported_arguments('-fno-semantic-interposition')) # lets the planner's small calls be inlined
sched = declare_dependency(link_with: sched_lib, dependencies: base)

# For other programs; see docs/administration/operations.md.
sched_map = meson.current_source_dir() / 'sched.map'
if package == 'wheel' # for lab 3; a wheel cannot hold the symbolic links of a versioned library
  shared_library('reitos-sched', link_whole: sched_lib, dependencies: base, link_depends: sched_map,
    link_args: '-Wl,--version-script=' + sched_map, install: true, install_dir: wheel_prefix / 'lib')
  install_data('sched.h', 'policy.h', 'need.h', 'sharing.h', 'suspension.h', install_dir: wheel_prefix / 'include/reitos/sched')
  install_data('../../common/base/buf.h', '../../common/base/err.h', '../../common/base/list.h', install_dir: wheel_prefix / 'include/reitos/base')
  subdir_done()
endif
libreitos_sched = shared_library('reitos-sched', link_whole: sched_lib,
  dependencies: [base, cc.find_library('m')], version: meson.project_version(), install: true,
  link_depends: sched_map, link_args: ['-Wl,--version-script=' + sched_map, '-Wl,--as-needed'])
install_headers('sched.h', 'policy.h', 'need.h', 'sharing.h', 'suspension.h', subdir: 'reitos/sched')
install_headers('../../common/base/list.h', subdir: 'reitos/base')
import('pkgconfig').generate(libreitos_sched, name: 'reitos-sched', subdirs: 'reitos',
  description: 'A deterministic scheduler for GPUs, cores and memory')
