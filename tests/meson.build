# Stands in for NVIDIA's library where LD_LIBRARY_PATH has this folder.
nvml_double = shared_module('libnvidia-ml', 'lib/doubles/nvml.c', 'lib/doubles/machine.c',
  name_prefix: '', name_suffix: 'so.1', dependencies: dependency('threads'),
  c_args: ['-Wno-conversion'])
# Sets the wall clock of what runs with it in LD_PRELOAD.
shared_module('clock_shift', 'lib/clock_shift.c', name_prefix: '', c_args: ['-Wno-conversion'])
# Simulates a network file system and its failures.
shared_module('network_fs', 'lib/doubles/network_fs.c', name_prefix: '', dependencies: dependency('dl'),
  c_args: '-fno-sanitize=all', link_args: '-fno-sanitize=all', override_options: ['b_sanitize=none'])
# Simulates a system that denies a call.
shared_module('denied_call', 'lib/doubles/denied_call.c', name_prefix: '',
  c_args: '-fno-sanitize=all', link_args: '-fno-sanitize=all', override_options: ['b_sanitize=none'])
# Simulates an older Landlock, and systems without it.
shared_module('older_isolation', 'lib/older_isolation.c', name_prefix: '', dependencies: dependency('dl'),
  c_args: '-fno-sanitize=all', link_args: '-fno-sanitize=all', override_options: ['b_sanitize=none'])
# Simulates 64 KiB pages.
shared_module('large_pages', 'lib/doubles/large_pages.c', name_prefix: '', dependencies: dependency('dl'),
  c_args: '-fno-sanitize=all', link_args: '-fno-sanitize=all', override_options: ['b_sanitize=none'])
# Our side of tests/common/wire/test_nb.py.
executable('nb_tool', 'lib/nb_tool.c', dependencies: wire)
executable('state_tool', 'lib/state_tool.c', dependencies: state)
# The server under tests/server/http/test_http.py.
executable('http_echo', 'lib/http_echo.c', dependencies: http)
# Times queries for tests/system/bench/impact.py.
executable('footprint_cost', 'system/bench/footprint_cost.c', dependencies: footprint)
executable('impact_query', 'system/bench/impact_query.c', dependencies: impact)
# Runs the checkpointer for tests/scheduling/gpu/test_checkpointer.py.
executable('checkpointer_tool', 'lib/checkpointer_tool.c', dependencies: gpu)

# Each group, like each tool, lists its unit tests and fuzz targets with the libraries that they test.
subdir('common')
subdir('saving')
subdir('scheduling')
subdir('kernels')
subdir('server')
subdir('clusters')
subdir('cli')

if get_option('fuzz')
  foreach source, deps : fuzz_targets
    executable(fs.stem(source), '..' / source, dependencies: deps,
      c_args: ['-Wno-conversion'], link_args: ['-fsanitize=fuzzer'])
  endforeach

  les_source = '../tools/les/src'
  les_parsers = []
  foreach name : ['cli/arguments', 'model/config', 'model/case', 'model/case_file', 'model/sounding',
      'model/thermo', 'cases/bomex', 'cases/density_current', 'cases/isentropic_vortex',
      'cases/mountain_wave', 'cases/rising_bubble', 'cases/taylor_green']
    les_parsers += les_source / name + '.c'
  endforeach
  foreach name : ['fuzz_les_case', 'fuzz_les_options']
    executable(name, '../tools/les/tests' / name + '.c', les_parsers,
      include_directories: les_source,
      dependencies: [base, cc.find_library('m')], link_args: ['-fsanitize=fuzzer'])
  endforeach
endif

if not cmocka.found()
  subdir_done()
endif
# These take longest, so they start first and the others fill the remaining cores.
long_tests = ['lend', 'sched_random', 'state_tree']
# What these need of Linux, qemu does not emulate. A cross build only compiles them.
native_tests = {
  'child': 'the error of a failed posix_spawn()',
  'kproc': 'PR_SET_CHILD_SUBREAPER',
  'meter': 'CPU time in /proc/self/stat',
  'pageout': 'process_madvise()',
  'pages': 'userfaultfd()',
  'store_kill': 'ptrace()',
}
emulated = meson.is_cross_build()
foreach source, deps : unit_tests
  name = fs.stem(source).substring(5)
  program = executable('test_' + name, '..' / source, dependencies: [deps, cmocka], include_directories: 'lib',
    c_args: ['-Wno-conversion', '-DNVML_DOUBLE="' + nvml_double.full_path() + '"'])
  test(name, program,
    suite: emulated and name in native_tests ? 'native' : 'unit',
    # Meson takes cmocka's TAP line for a skipped case as a failure.
    depends: nvml_double, protocol: 'exitcode', env: ['CMOCKA_MESSAGE_OUTPUT=TAP'],
    priority: name in long_tests ? 1 : 0)
  # The suite "heavy" needs programs that only `make check-heavy` installs.
  if name == 'meta'
    test('meta etcd', program, args: 'etcd', suite: 'heavy', protocol: 'exitcode',
      env: ['CMOCKA_MESSAGE_OUTPUT=TAP'], priority: 1)
  endif
endforeach
# 10,000 random schedules: 400 in `make check`, the rest in `make check-all`.
schedules = executable('test_schedules', 'clusters/node/test_schedules.c',
  dependencies: [node, history, shim, cmocka], c_args: '-Wno-conversion')
test('schedules', schedules, args: ['0', '400'], suite: 'unit', protocol: 'exitcode',
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
foreach first : ['400', '2800', '5200', '7600']
  test('schedules ' + first, schedules, args: [first, '2400'], suite: 'extended', protocol: 'exitcode',
    env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
endforeach
# Two writers of one mirror: 6 seeded kills in `make check`, and 200 more in `make check-all`.
mirror_kill = executable('test_mirror_kill', 'saving/mirror/test_mirror_kill.c',
  dependencies: [mirror, cmocka], c_args: '-Wno-conversion',
  link_args: '-Wl,--wrap=rename,--wrap=unlink,--wrap=opendir,--wrap=httpc_session_call')
test('mirror_kill', mirror_kill, args: ['0', '6'], suite: 'unit', protocol: 'exitcode', timeout: 120,
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
test('mirror_kill 200', mirror_kill, args: ['1000', '200'], suite: 'extended', protocol: 'exitcode', timeout: 900,
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
