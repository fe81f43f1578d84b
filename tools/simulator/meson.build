subdir('engine')
simulator_commands_lib = static_library('simulator_commands', 'commands/sim.c', 'commands/simlive.c',
  'commands/simmodel.c', 'commands/simout.c', dependencies: [cli, plot, sim])
simulator_commands = declare_dependency(link_with: simulator_commands_lib, dependencies: [cli, plot, sim])
tool_commands += simulator_commands
unit_tests += {
  'tools/simulator/tests/test_sim.c': [sim, plot],
}
fuzz_targets += {
  'tools/simulator/tests/fuzz_trace.c': sim,
}
