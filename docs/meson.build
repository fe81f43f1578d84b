# Manual pages and shell completion come from the programs' own tables, at each build.
foreach name, program : {'reitos.1': reitos, 'reitosd.8': reitosd}
  custom_target(name, output: name, command: [program, '--man'], capture: true,
    build_by_default: true, install: true,
    install_dir: get_option('mandir') / 'man' + name.split('.')[1])
endforeach
completions = get_option('datadir') / 'bash-completion' / 'completions'
custom_target('completion-reitos', output: 'reitos', command: [reitos, 'completion', 'bash'],
  capture: true, build_by_default: true, install: true, install_dir: completions)
custom_target('completion-reitosd', output: 'reitosd', command: [reitosd, '--completion'],
  capture: true, build_by_default: true, install: true, install_dir: completions)
programs = {'BINDIR': get_option('prefix') / get_option('bindir')}
foreach unit, kind : {'reitosd.service': 'user', 'reitosd@.service': 'system',
                       'reitos-site-etcd.service': 'system', 'reitos-site-node@.service': 'system',
                       'reitos-node@.service': 'system', 'reitos-broker.service': 'system'}
  configure_file(input: '../packaging' / unit + '.in', output: unit, configuration: programs,
    install: true, install_dir: 'lib/systemd' / kind)
endforeach
