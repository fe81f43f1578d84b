state_files = files(
  '__init__.py',
  'autograd.py',
  'cuda_random.py',
  'device_barrier.py',
  'device_digest.py',
  'device_handles.py',
  'device_memory.py',
  'digest_kernel.ptx',
  'displaced.py',
  'dlpack_capsules.py',
  'launcher_calls.py',
  'launchers.py', 'lightning_signals.py',
  'loader_iterators.py',
  'loader_passes.py',
  'loader_remainder.py',
  'operators.py',
  'page_locks.py',
  'pinned_memory.py',
  'process_groups.py',
  'replicas.py',
  'shards.py',
  'stream_pool.py',
  'tensor_bytes.py',
  'tensors.py',
  'torch_options.py',
  'worker_random.py',
  'worker_signals.py',
  'wrapper_tensors.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state/pytorch')
