# Fuzz targets: name of fuzz_<name>.c and the library that it feeds.
fuzz_targets = {
  'broker': broker,
  'carbon': device,
  'compare': compare,
  'compare_inputs': compare,
  'conf': base,
  'folder': node,
  'frame': wire,
  'gate': gpu,
  'http_query': http,
  'input_archive': state,
  'jmsg': wire,
  'jscan': wire,
  'json': wire,
  'journal': journal,
  'json5': base,
  'launch': cli,
  'login': gateway,
  'meta': meta,
  'mirror': mirror,
  'pack': store,
  'pool': pool,
  'recording': impact,
  'relay_head': http,
  'program': audit_program,
  'request': sched,
  'rule': broker,
  'run_input': cli,
  'serving': serving,
  'site_usage': broker,
  'state_image': state,
  'state_reference': state,
  'state_stream': state,
  'state_tree': state,
  'sticky_frame': sticky,
  'symbols': trace_symbols,
  'usage': device,
  'table': base,
  'token': broker,
  'trace': sim,
  'ws_frame': http,
}
foreach name, deps : fuzz_targets
  executable('fuzz_' + name, 'fuzz_' + name + '.c', dependencies: deps,
    c_args: ['-Wno-conversion'], link_args: ['-fsanitize=fuzzer'])
endforeach

les_source = '../../workloads/les/src'
les_parsers = []
foreach name : ['cli/arguments', 'model/config', 'model/case', 'model/case_file', 'model/sounding',
    'model/thermo', 'cases/bomex', 'cases/density_current', 'cases/isentropic_vortex',
    'cases/mountain_wave', 'cases/rising_bubble', 'cases/taylor_green']
  les_parsers += les_source / name + '.c'
endforeach
foreach name : ['fuzz_les_case', 'fuzz_les_options']
  executable(name, name + '.c', les_parsers, include_directories: les_source,
    dependencies: [base, cc.find_library('m')], link_args: ['-fsanitize=fuzzer'])
endforeach
