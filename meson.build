project('reitos', 'c',
  version: run_command('sed', '-n', 's/^__version__ = "\(.*\)"$/\\1/p', files('python/reitos/__init__.py'),
    check: true).stdout().strip(),
  license: 'Apache-2.0',
  meson_version: '>=1.0.0',
  default_options: ['c_std=gnu11', 'warning_level=2', 'buildtype=debugoptimized'])

cc = meson.get_compiler('c')
add_project_arguments(
  '-D_GNU_SOURCE',
  '-DREITOS_VERSION="' + meson.project_version() + '"',
  cc.get_supported_arguments('-Wshadow', '-Wcast-align', '-Wstrict-prototypes',
    '-Wmissing-prototypes', '-Wformat=2', '-Wimplicit-fallthrough', '-Wvla', '-Wundef',
    '-Wconversion', '-Wno-sign-conversion', '-fstack-protector-strong'),
  language: 'c')
if get_option('b_sanitize') == 'none'
  if cc.get_define('_FORTIFY_SOURCE', args: '-O2') != '' # Ubuntu's compiler sets its own level
    add_project_arguments('-U_FORTIFY_SOURCE', language: 'c')
  endif
  add_project_arguments('-D_FORTIFY_SOURCE=2', language: 'c')
endif

# System calls that the headers of Linux 4.18 lack. Their numbers do not depend on the architecture.
foreach name, number : {'pidfd_send_signal': 424, 'pidfd_open': 434, 'close_range': 436, 'openat2': 437,
                        'process_madvise': 440}
  if not cc.has_header_symbol('sys/syscall.h', 'SYS_' + name)
    add_project_arguments('-DSYS_@0@=@1@'.format(name, number), language: 'c')
  endif
endforeach

package = get_option('package')
if package == 'wheel'
  # A private prefix with the usual layout, so that the programs find their files in the same way.
  py = import('python').find_installation(pure: false)
  wheel_prefix = py.get_install_dir() / '_reitos'
  bin_dir = wheel_prefix / 'bin'
  private_dir = wheel_prefix / 'lib/reitos'
  share_dir = wheel_prefix / 'share/reitos'
else
  py = import('python').find_installation(get_option('interpreter'))
  bin_dir = get_option('bindir')
  private_dir = 'lib/reitos'
  share_dir = get_option('datadir') / 'reitos'
endif
subdir('packaging/requirements')

# Each group is an include root: src/common/base/err.h is "base/err.h", as it is when installed.
src = include_directories('src/common', 'src/saving', 'src/scheduling', 'src/kernels', 'src/server',
  'src/clusters', 'src', 'tools', 'programs')
package_dir = private_dir / 'python/reitos'
uv = dependency('libuv')
jansson = dependency('jansson')
crypto = dependency('libcrypto')
ssl = dependency('libssl')
zmq = dependency('libzmq')
curl = dependency('libcurl').partial_dependency(includes: true, compile_args: true) # wire/httpc_own.h loads it
sqlite = dependency('sqlite3')
# Separate libraries before glibc 2.34.
libc = [cc.find_library('dl'), cc.find_library('m'), cc.find_library('pthread'), cc.find_library('rt')]
zstd = dependency('libzstd')
xxhash = dependency('libxxhash')
cmocka = dependency('cmocka', required: false)
# Libraries in a conda environment are not on the loader's path.
library_dir = uv.get_variable('libdir')
rpath = library_dir.startswith('/usr/lib') ? '' : library_dir

# One static library per folder. Each group uses only those before it.
subdir('src/common')
subdir('src/saving')
subdir('src/scheduling')
subdir('src/kernels')
subdir('src/server')
subdir('src/clusters')
subdir('src/cli')
subdir('tools')
subdir('programs')

# Declared here, so that the programs are build/reitosd and not build/programs/reitosd.
reitosd = executable('reitosd', 'programs/main_reitosd.c',
  dependencies: daemon, install: true, install_dir: bin_dir, install_rpath: rpath)
executable('reitos-shim', 'programs/main_shim.c', dependencies: shim, install: true, install_dir: bin_dir, install_rpath: rpath)
executable('reitos-dispatcher', 'tools/sticky/main_dispatcher.c', dependencies: sticky,
  install: true, install_dir: bin_dir, install_rpath: rpath)
executable('reitos-gpu-helper', 'programs/main_gpu_helper.c', dependencies: gpu,
  install: true, install_dir: private_dir, install_rpath: rpath)
shared_library('reitos-gate', gate_sources, include_directories: src, c_args: gate_args,
  link_args: '-fno-sanitize=all', gnu_symbol_visibility: 'hidden', dependencies: libc,
  override_options: ['b_sanitize=none', 'optimization=2'], install: true, install_dir: private_dir)
shared_library('reitos-audit', audit_sources, include_directories: src, c_args: '-fno-sanitize=all',
  link_args: ['-fno-sanitize=all', '-Wl,-z,now'], gnu_symbol_visibility: 'hidden', dependencies: dependency('dl'),
  override_options: ['b_sanitize=none'], install: true, install_dir: private_dir)
shared_library('reitos-trace', trace_sources, include_directories: src, c_args: '-fno-sanitize=all',
  link_args: ['-fno-sanitize=all', '-Wl,-Bsymbolic', '-Wl,-z,nodelete'], gnu_symbol_visibility: 'hidden',
  dependencies: [dependency('dl'), dependency('threads')], override_options: ['b_sanitize=none'],
  install: true, install_dir: private_dir)
reitos = executable('reitos', 'programs/main_reitos.c', dependencies: commands, install: true, install_dir: bin_dir, install_rpath: rpath)
subdir('python/reitos')
subdir('packaging')
if package != 'wheel'
  subdir('docs')
endif
if package == 'none'
  subdir('tests')
endif
