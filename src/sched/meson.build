sched_lib = static_library('sched', 'choose.c', 'groups.c', 'need.c', 'place.c', 'placement.c', 'request.c', 'sched.c', 'users.c', 'yield.c', 'policies/batch.c', 'policies/cull.c',
  'policies/fair_share.c', 'policies/las.c', 'policies/on_demand.c', 'policies/oracle.c', 'policies/replicated.c',
  'policies/reserve.c', dependencies: [base, cc.find_library('m')])
sched = declare_dependency(link_with: sched_lib, dependencies: base)
