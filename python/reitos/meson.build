# A copy of the package beside the extension, so that both are found with PYTHONPATH=<build>/python,
# and by reitos-shim: beside itself, and in lib/reitos when it is installed.
fs = import('fs')
package_dir = private_dir / 'python/reitos'
package_files = files('__init__.py', 'extension.py', 'gate.py', 'magics.py', 'zygote.py')
package_files += files('resource_requests.py')
package_files += files('reimport.py', 'serving.py')
package_files += files('resource_reports.py', 'tables.py')
package_files += files('__main__.py', 'daemon_client.py', 'jupyter_server.py', 'programs.py')
foreach f : package_files
  fs.copyfile(f)
endforeach
install_data(package_files, install_dir: package_dir)
extension_files = files(
  '../reitos_state/buffer_stream.c', '../reitos_state/device_buffer.c', '../reitos_state/enc_buffers.c',
  '../reitos_state/buffers.c', '../reitos_state/dec.c', '../reitos_state/dec_array.c',
  '../reitos_state/dec_buffer.c', '../reitos_state/dec_info.c', '../reitos_state/dec_obj.c',
  '../reitos_state/effects.c', '../reitos_state/enc.c', '../reitos_state/enc_array.c',
  '../reitos_state/enc_ids.c', '../reitos_state/enc_image.c', '../reitos_state/enc_info.c',
  '../reitos_state/enc_obj.c', '../reitos_state/late.c', '../reitos_state/mapping.c',
  '../reitos_state/loop_probe.c',
  '../reitos_state/memo.c', '../reitos_state/module.c', '../reitos_state/np.c',
  '../reitos_state/pause.c', '../reitos_state/remap.c',
  '../reitos_state/pinned.c', '../reitos_state/places.c', '../reitos_state/set_order.c',
  '../reitos_state/enc_refusal.c', '../reitos_state/watch.c') + state_sources
py.extension_module('_state', extension_files,
  include_directories: src, dependencies: py.dependency(),
  install: true, install_dir: package_dir)
# For other Pythons it is built where they are (extension.py).
root = meson.project_source_root()
sources = run_command('sh', '-c', 'cd "$1" && ls python/reitos_state/*.[ch] src/base/*.h src/state/*.h ' +
  'src/state/image.c src/state/pages.c src/state/rec.c src/base/alloc.c src/base/buf.c src/base/err.c src/base/sys.c',
  'sh', root, check: true).stdout().split()
inputs = files('/usr/include/xxhash.h') # all of it is in there, and a compiler of conda looks in no folder of the system
foreach f : sources
  inputs += files(root / f)
endforeach
custom_target('state_source.tar', input: inputs, output: 'state_source.tar',
  command: ['tar', '--create', '--file', '@OUTPUT@', '--mtime=@0', '--owner=0', '--group=0', '-C', root, sources,
    '-C', '/usr/include', 'xxhash.h'],
  build_by_default: true, install: true, install_dir: package_dir)
subdir('autosave')
subdir('stale')
subdir('state')
subdir('package')
subdir('pool')
subdir('repeat')
subdir('repro')
subdir('tasks')
subdir('contexts')
subdir('trace')
subdir('doctor')
subdir('tuning')
