# Reports all missing libraries at once, with the command that installs them.
missing_packages = []
foreach module, debian_package : {
  'inih': 'libinih-dev',
  'jansson': 'libjansson-dev',
  'libcurl': 'libcurl4-openssl-dev',
  'libssl': 'libssl-dev',
  'libuv': 'libuv1-dev',
  'libwebsockets': 'libwebsockets-dev libwebsockets-evlib-uv',
  'libzmq': 'libzmq3-dev',
  'libzstd': 'libzstd-dev',
  'sqlite3': 'libsqlite3-dev',
  'yaml-0.1': 'libyaml-dev',
}
  if not dependency(module, method: 'pkg-config', required: false).found()
    missing_packages += debian_package
  endif
endforeach
foreach header, debian_package : {'csv.h': 'libcsv-dev', 'xxhash.h': 'libxxhash-dev'}
  if not cc.has_header(header)
    missing_packages += debian_package
  endif
endforeach
if not find_program('pkg-config', required: false).found()
  missing_packages += 'pkg-config'
endif
if not import('fs').exists(py.get_variable('INCLUDEPY') / 'Python.h')
  missing_packages += 'python' + py.language_version() + '-dev'
endif
if missing_packages.length() > 0
  error('REITOS needs system libraries that are not installed. On Debian or Ubuntu, run:\n\n' +
    '    sudo apt-get install ' + ' '.join(missing_packages) + '\n')
endif

# `make build` runs this script itself.
if package != 'none' and get_option('blake3') == ''
  message(run_command('../../scripts/blake3.sh', check: true).stdout())
endif
