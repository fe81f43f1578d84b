unit_tests += {
  'tests/cli/core/test_cli.c': commands,
  'tests/cli/proxy/test_connection_file.c': cli,
  'tests/cli/proxy/test_interrupted_save.c': cli,
  'tests/cli/runner/test_autosave.c': cli,
  'tests/cli/runner/test_nbresume.c': cli,
}
fuzz_targets += {
  'tests/cli/provision/fuzz_hub_client.c': cli,
  'tests/cli/proxy/fuzz_connection_file.c': cli,
  'tests/cli/proxy/fuzz_launch.c': cli,
  'tests/cli/runner/fuzz_run_input.c': cli,
}
