patches_files = files(
  '__init__.py',
  'import_hooks.py',
  'other_patches.py',
  'patching.py',
  'reimport.py',
)
foreach f : patches_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(patches_files, install_dir: package_dir / 'patches')
