state_files = files(
  '__init__.py',
  'checkout.py',
  'creating_statement.py',
  'deferral.py',
  'detached_context.py',
  'extraction.py',
  'global_reads.py',
  'image_loader.py',
  'lasting_effects.py',
  'late.py',
  'notebook_cells.py',
  'other_histories.py',
  'placement.py',
  'recompute.py',
  'recompute_parts.py',
  'recompute_risks.py',
  'recovery.py',
  'recovery_state.py',
  'reloaded.py',
  'saved_locals.py',
  'saved_modules.py',
  'scratch_paths.py',
  'single_variables.py',
  'starting_values.py',
  'undo.py',
  'unloaded.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state/restoring')
