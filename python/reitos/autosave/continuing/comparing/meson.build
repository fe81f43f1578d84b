module_files = files(
  '__init__.py',
  'arrays.py',
  'comparison.py',
  'containers.py',
  'differences.py',
  'digests.py',
  'fields.py',
  'iterators.py',
  'kinds.py',
  'live.py',
  'outline.py',
  'parcel.py',
  'paths.py',
  'pipeline_graphs.py',
  'scopes.py',
  'shortcuts.py',
  'traces.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing/comparing')
