# One program per source file under test: test_<file>.c.
unit_tests = {
  'admission': shim,
  'autosave': cli,
  'carbon': device,
  'cellrun': journal,
  'child': base,
  'cli': cli,
  'compare': compare,
  'conf': base,
  'contents': gateway,
  'cookie': gateway,
  'device': device,
  'execq': shim,
  'fold': journal,
  'folder': node,
  'forget': history,
  'frame': wire,
  'fs': base,
  'fs_beneath': [base, dependency('threads')],
  'gate': shim,
  'http_parse': http,
  'httpc': wire,
  'impact': impact,
  'jmsg': wire,
  'journal': journal,
  'jscan': wire,
  'json': wire,
  'json5': base,
  'kenv': shim,
  'kproc': shim,
  'kspec': shimc,
  'kstate': shim,
  'lab': gateway,
  'lend': shim,
  'link': wire,
  'loop': [base, dependency('threads')],
  'meta': meta,
  'meta_formats': meta,
  'meter': device,
  'mirror_merge': mirror,
  'nb': wire,
  'nb_widgets': wire,
  'nbresume': cli,
  'node': node,
  'number': base,
  'origin': gateway,
  'pageout': shim,
  'pages': state,
  'pool': [pool, device],
  'pull': node,
  'resume': gateway,
  'request': sched,
  'retention': history,
  'rule': broker,
  'sched': sched,
  'sched_random': sched,
  'sched_sharing_random': sched,
  'shimc': shimc,
  'serving': serving,
  'serving_bench': serving,
  'sim': sim,
  'site_usage': broker,
  'token': broker,
  'state_diff': state,
  'state_edit': state,
  'state_image': state,
  'state_stream': state,
  'state_tree': state,
  'sticky': sticky,
  'store': store,
  'store_damage': store,
  'store_kill': store,
  'symbols': trace_symbols,
  'table': base,
  'throttle': gateway,
  'urltext': gateway,
  'usage': device,
  'utf8': base,
  'ws_frame': http,
  'zmq_uv': wire,
}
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
foreach name, deps : unit_tests
  program = executable('test_' + name, 'test_' + name + '.c', dependencies: [deps, cmocka],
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
schedules = executable('test_schedules', 'test_schedules.c', dependencies: [node, history, shim, cmocka], c_args: '-Wno-conversion')
test('schedules', schedules, args: ['0', '400'], suite: 'unit', protocol: 'exitcode',
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
foreach first : ['400', '2800', '5200', '7600']
  test('schedules ' + first, schedules, args: [first, '2400'], suite: 'extended', protocol: 'exitcode',
    env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
endforeach
# Two writers of one mirror: 6 seeded kills in `make check`, and 200 more in `make check-all`.
mirror_kill = executable('test_mirror_kill', 'test_mirror_kill.c', dependencies: [mirror, cmocka],
  c_args: '-Wno-conversion', link_args: '-Wl,--wrap=rename,--wrap=unlink,--wrap=opendir')
test('mirror_kill', mirror_kill, args: ['0', '6'], suite: 'unit', protocol: 'exitcode', timeout: 120,
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
test('mirror_kill 200', mirror_kill, args: ['1000', '200'], suite: 'extended', protocol: 'exitcode', timeout: 900,
  env: ['CMOCKA_MESSAGE_OUTPUT=TAP'])
