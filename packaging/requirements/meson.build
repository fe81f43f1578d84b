# Reports all missing libraries at once, with the commands that install them.
# pkg-config module: packages for apt, dnf and conda. Conda's .pc files refer to zlib's.
requirements = {
  'jansson': ['libjansson-dev', 'jansson-devel', 'jansson'],
  'libcurl': ['libcurl4-openssl-dev', 'libcurl-devel', 'libcurl zlib'],
  'libssl': ['libssl-dev', 'openssl-devel', 'openssl'],
  'libuv': ['libuv1-dev', 'libuv-devel', 'libuv'],
  'libxxhash': ['libxxhash-dev', 'xxhash-devel', 'xxhash'],
  'libzmq': ['libzmq3-dev', 'zeromq-devel', 'zeromq'],
  'libzstd': ['libzstd-dev', 'libzstd-devel', 'zstd'],
  'sqlite3': ['libsqlite3-dev', 'sqlite-devel', 'libsqlite'],
  'yaml-0.1': ['libyaml-dev', 'libyaml-devel', 'yaml'],
}
minimum_versions = {'jansson': '2.14', 'libssl': '3.0', 'libuv': '1.43', 'libxxhash': '0.8', 'sqlite3': '3.35'}
too_old = []
missing = []
if not find_program('pkg-config', required: false).found()
  missing += [['pkg-config', 'pkgconf-pkg-config', 'pkg-config']]
endif
foreach module, packages : requirements
  installed = dependency(module, method: 'pkg-config', required: false)
  minimum = minimum_versions.get(module, '0')
  if not installed.found()
    missing += [packages]
  elif installed.version().version_compare('<' + minimum)
    missing += [packages]
    too_old += '@0@ @1@ is too old. If your system lacks @2@ or later, use conda.'.format(
      module, installed.version(), minimum)
  endif
endforeach
if not import('fs').exists(py.get_variable('INCLUDEPY') / 'Python.h')
  python_name = 'python' + py.language_version()
  missing += [[python_name + '-dev', python_name + '-devel', 'python']]
endif
if missing.length() > 0
  apt = ['sudo apt-get install']
  dnf = ['sudo dnf install']
  conda = ['conda install -c conda-forge']
  foreach packages : missing
    apt += packages[0]
    dnf += packages[1]
    conda += packages[2]
  endforeach
  # Only conda's own pkg-config searches the environment.
  if 'pkg-config' not in conda
    conda += 'pkg-config'
  endif
  error('\n'.join(['REITOS needs packages that are not installed. Run one of these commands:', '',
    'Debian, Ubuntu:', '    ' + ' '.join(apt),
    'Fedora, or RHEL and Rocky with the CRB and EPEL repositories:', '    ' + ' '.join(dnf),
    'Without root, in the active conda environment:', '    ' + ' '.join(conda), ''] + too_old))
endif

# `make build` runs this script itself.
if package != 'none' and get_option('blake3') == ''
  message(run_command('../../scripts/blake3.sh', check: true).stdout())
endif
