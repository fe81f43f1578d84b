state_files = files(
  '__init__.py',
  'catalogue.py',
  'context_variables.py',
  'continue_options.py',
  'cuda_driver.py',
  'errors.py',
  'event.py',
  'event_loop.py',
  'file_prefix.py',
  'former_value.py',
  'heap.py',
  'host_memory.py',
  'losses.py',
  'mark.py',
  'mentions.py',
  'messages.py',
  'model_caches.py',
  'names.py',
  'native_files.py',
  'notices.py',
  'record.py',
  'reflection.py',
  'restored.py',
  'stored_names.py',
  'tensor_bytes.py',
  'timeline.py',
  'timers.py',
  'visibility.py',
)
foreach f : state_files
  fs.copyfile(f)
endforeach
install_data(state_files, install_dir: package_dir / 'state/common')
