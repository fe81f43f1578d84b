# Installs the web pages. In a development tree, `make build` builds them.
web_dir = meson.project_build_root() / 'web'
if package != 'none'
  message('building the JupyterLab extension')
  web_build = run_command('../scripts/web.sh', web_dir, check: false)
  if web_build.returncode() != 0
    error('cannot build the JupyterLab extension:\n' + web_build.stdout() + web_build.stderr())
  endif
endif
foreach folder : ['labextension', 'dashboard']
  run_command('mkdir', '-p', web_dir / folder, check: true)
  install_subdir(web_dir / folder, install_dir: share_dir / folder, strip_directory: true)
endforeach

if package != 'none'
  # Jupyter and VS Code replace "python" with the interpreter of the environment.
  command = package == 'wheel' ? '"python", "-m", "reitos"' : '"@0@"'.format(get_option('prefix') / bin_dir / 'reitos')
  # In a wheel, datadir is the root of the environment.
  jupyter_dir = get_option('datadir') / (package == 'wheel' ? 'share/jupyter' : 'jupyter')
  install_data(configure_file(input: 'kernel.json.in', output: 'kernel.json', configuration: {'COMMAND': command}),
    'icon/logo-32x32.png', 'icon/logo-64x64.png', 'icon/logo-svg.svg',
    install_dir: jupyter_dir / 'kernels/reitos-python3')
endif

if package == 'wheel'
  py.install_sources('wheel/reitos.pth')
  py.install_sources(configure_file(input: 'wheel/redirect.py', output: '__init__.py', copy: true), subdir: 'reitos')
  install_data('wheel/reitos.json', install_dir: get_option('datadir') / 'etc/jupyter/jupyter_server_config.d')
  # meson-python gives each source one destination, so Jupyter's copy is a second build output.
  run_command('../scripts/web.sh', web_dir / 'jupyter', check: true)
  install_subdir(web_dir / 'jupyter/labextension', strip_directory: true,
    install_dir: jupyter_dir / 'labextensions/@reitos/labextension')
endif

install_data('monitoring/alerts.yml', 'monitoring/grafana.json', install_dir: share_dir / 'monitoring')

# Users copy these folders. In a wheel they are below the root of the environment, where they can find them.
copied_dir = get_option('datadir') / (package == 'wheel' ? 'share/reitos' : 'reitos')
install_data('skills/reitos/SKILL.md', install_dir: copied_dir / 'skills/reitos')
tutorials_dir = copied_dir / 'tutorials'
install_data('../examples/tour.ipynb', '../examples/tour_colleague.py', '../examples/gpu-sharing.ipynb',
  install_dir: tutorials_dir)
foreach lab : ['1-checkpointing', '2-failover', '3-scheduling', '4-oversubscription', '5-energy-and-carbon',
               '6-reproducibility', '7-train-crash-continue']
  install_data('../docs/labs' / lab + '.ipynb', install_dir: tutorials_dir / 'labs')
endforeach
install_data('../docs/labs/README.md', install_dir: tutorials_dir / 'labs')
install_data('../docs/labs/labkit/__init__.py', '../docs/labs/labkit/testbed.py', '../examples/sched_policy.c',
  install_dir: tutorials_dir / 'labs/labkit')
