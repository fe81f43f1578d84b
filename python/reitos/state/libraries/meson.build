library_files = files(
  'autograd.py',
  'cuda_random.py',
  'device_memory.py',
  'heap.py',
  'http_pools.py',
  'jax_parts.py',
  'outside.py',
  'parts.py',
  'pinned_memory.py',
  'progress_bars.py',
  'registries.py',
  'settings.py',
  'tensors.py',
  'torch_options.py',
  'traits.py',
  'unseen.py',
  'workers.py',
)
foreach f : library_files
  fs.copyfile(f)
endforeach
install_data(library_files, install_dir: package_dir / 'state/libraries')
