# A copy of the package beside the extension, so that both are found with PYTHONPATH=<build>/python,
# and by reitos-shim: beside itself, and in lib/reitos when it is installed.
fs = import('fs')
# fs.copyfile() starts Python for each file, which takes minutes for the whole package.
copy_file = {'command': [find_program('cp'), '-p', '@INPUT@', '@OUTPUT@'], 'build_by_default': true}
package_files = files(
  '__init__.py',
  '__main__.py',
  'adapters.py',
  'daemon_client.py',
  'distributions.py',
  'extension.py',
  'ipython_api.py',
  'jupyter_server.py',
  'loader.py',
  'loading.py',
  'magics.py',
  'programs.py',
  'random_generators.py',
  'tables.py',
  'zygote.py',
)
foreach f : package_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(package_files, install_dir: package_dir)
extension_files = files(
  '../reitos_state/buffer_stream.c', '../reitos_state/device_buffer.c', '../reitos_state/enc_buffers.c',
  '../reitos_state/frame_writer.c', '../reitos_state/sender.c', '../reitos_state/sender_clone.c',
  '../reitos_state/handover.c',
  '../reitos_state/staging.c', '../reitos_state/parallel_copy.c', '../reitos_state/memory_sample.c',
  '../reitos_state/open_files.c', '../reitos_state/finalizers.c', '../reitos_state/thread_frames.c',
  '../reitos_state/detached.c', '../reitos_state/raw_descriptors.c',
  '../reitos_state/file_uses.c', '../reitos_state/open_hooks.c', '../reitos_state/use_log.c',
  '../reitos_state/memory_use.c',
  '../reitos_state/deferred_reads.c',
  '../reitos_state/call_entries.c', '../reitos_state/call_recorder.c',
  '../reitos_state/arrow_read.c', '../reitos_state/arrow_write.c',
  '../reitos_state/enc_span.c', '../reitos_state/enc_temporaries.c', '../reitos_state/span.c',
  '../reitos_state/enc_tensor.c', '../reitos_state/tensor_reader.c',
  '../reitos_state/buffers.c', '../reitos_state/dec.c', '../reitos_state/dec_array.c',
  '../reitos_state/dec_buffer.c', '../reitos_state/dec_info.c', '../reitos_state/dec_obj.c',
  '../reitos_state/effects.c', '../reitos_state/enc.c', '../reitos_state/enc_array.c',
  '../reitos_state/enc_ids.c', '../reitos_state/enc_image.c', '../reitos_state/enc_info.c',
  '../reitos_state/enc_obj.c', '../reitos_state/late.c', '../reitos_state/mapping.c',
  '../reitos_state/restart.c',
  '../reitos_state/faults.c', '../reitos_state/frames.c', '../reitos_state/termination.c',
  '../reitos_state/memo.c', '../reitos_state/module.c', '../reitos_state/np.c',
  '../reitos_state/identity.c', '../reitos_state/instance_dict.c', '../reitos_state/time_budget.c',
  '../reitos_state/data_walk.c', '../reitos_state/watchdog.c',
  '../reitos_state/pause.c', '../reitos_state/references.c', '../reitos_state/remap.c',
  '../reitos_state/pinned.c', '../reitos_state/places.c', '../reitos_state/set_order.c',
  '../reitos_state/namespace.c',
  '../reitos_state/enc_refusal.c', '../reitos_state/enc_secrets.c',
  '../reitos_state/thread_trace.c', '../reitos_state/output_tail.c',
  '../reitos_state/interrupt_filter.c',
  '../reitos_state/watch.c') + state_sources
xxhash_header = xxhash.partial_dependency(includes: true, compile_args: true)
py.extension_module('_state', extension_files,
  include_directories: src, dependencies: [py.dependency(), xxhash_header],
  install: true, install_dir: package_dir)
foreach folder : get_option('python_headers')
  tag = fs.name(folder).replace('python', 'cpython-').replace('.', '')
  shared_module('_state.@0@-@1@-linux-gnu'.format(tag, host_machine.cpu_family()), extension_files,
    name_prefix: '', include_directories: [src, include_directories(folder)], dependencies: xxhash_header,
    gnu_symbol_visibility: 'inlineshidden', install: true, install_dir: package_dir)
endforeach
# For other Pythons it is built where they are (extension.py).
root = meson.project_source_root()
sources = run_command('sh', '-c', 'cd "$1" && ls python/reitos_state/*.[ch] && ' +
  'ls src/common/base/*.h src/common/base/alloc.c src/common/base/buf.c src/common/base/err.c && ' +
  'ls src/common/base/sys.c src/saving/state/*.h src/saving/state/arrow_format.c && ' +
  'ls src/common/base/close_fds.c src/saving/state/image.c src/saving/state/pages.c src/saving/state/rec.c',
  'sh', root, check: true).stdout().split()
xxhash_dir = xxhash.get_variable('includedir')
inputs = files(xxhash_dir / 'xxhash.h') # the whole library is in this header
foreach f : sources
  inputs += files(root / f)
endforeach
custom_target('state_source.tar', input: inputs, output: 'state_source.tar',
  command: ['tar', '--create', '--file', '@OUTPUT@', '--mtime=@0', '--owner=0', '--group=0', '-C', root, sources,
    '-C', xxhash_dir, 'xxhash.h'],
  build_by_default: true, install: true, install_dir: package_dir)
subdir('analysis')
subdir('wording')
subdir('autosave')
subdir('carry')
subdir('demand')
subdir('drill')
subdir('exporting')
subdir('guest')
subdir('kernel')
subdir('launch')
subdir('missed_output')
subdir('patches')
subdir('kernel_names')
subdir('resources')
subdir('scratch')
subdir('script')
subdir('stale')
subdir('state')
subdir('doctor')
subdir('isolation')

# The tools' packages join the copy. A stamp stands for the files, because Meson cannot declare an
# output in another folder.
copy_into = ['install', '-D', '-m', '644', '-t']
stamp = ['sh', '-c', 'stamp=$0 && "$@" && touch "$stamp"', '@OUTPUT@']
foreach folder, sources : tool_python
  custom_target(output: '.copied-' + folder.underscorify(), input: sources, build_by_default: true,
    command: [stamp, copy_into, meson.current_build_dir() / folder, '@INPUT@'])
  install_data(sources, install_dir: folder == '.' ? package_dir : package_dir / folder)
endforeach
foreach folder, module : tool_extensions
  custom_target(output: '.copied-module-' + folder.underscorify(), input: module, build_by_default: true,
    command: [stamp, copy_into, meson.current_build_dir() / folder, '@INPUT@'])
endforeach
