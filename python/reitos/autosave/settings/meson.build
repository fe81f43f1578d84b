settings_files = files(
  '__init__.py',
  'conflicts.py',
  'constructed.py',
  'derived.py',
  'differences.py',
  'digests.py',
  'edit.py',
  'expressions.py',
  'fields.py',
  'iterators.py',
  'keras_fit.py',
  'kinds.py',
  'lightning_trainer.py',
  'lines.py',
  'loops.py',
  'matching.py',
  'naming.py',
  'outline.py',
  'parcel.py',
  'passes.py',
  'positions.py',
  'samples.py',
  'schedules.py',
  'scopes.py',
  'splits.py',
  'transformers_trainer.py',
  'transplant.py',
  'without_control.py',
)
foreach f : settings_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(settings_files, install_dir: package_dir / 'autosave' / 'settings')
