module_files = files(
  '__init__.py',
  'arguments.py',
  'changed.py',
  'completion.py',
  'deferred_reads.py',
  'file_changes.py',
  'file_states.py',
  'lines.py',
  'mentions.py',
  'older_savepoints.py',
  'pacing.py',
  'record.py',
  'recorder.py',
  'run_inputs.py',
  'scratch_files.py',
  'sites.py',
  'unaudited.py',
  'variable_reads.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/files/inputs')
