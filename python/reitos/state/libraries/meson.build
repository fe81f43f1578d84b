library_files = files(
  'device_memory.py',
  'jax_parts.py',
  'outside.py',
  'parts.py',
  'registries.py',
  'settings.py',
  'tensors.py',
  'traits.py',
  'unseen.py',
)
foreach f : library_files
  fs.copyfile(f)
endforeach
install_data(library_files, install_dir: package_dir / 'state/libraries')
