module_files = files(
  '__init__.py',
  'effects.py',
  'job.py',
  'known_outcomes.py',
  'library_options.py',
  'limits.py',
  'lone_rank.py',
  'loop_stop.py',
  'noise.py',
  'notebook.py',
  'notebook_acceptance.py',
  'notebook_amendments.py',
  'notebook_cells.py',
  'notebook_entry.py',
  'notebook_history.py',
  'notebook_rerun.py',
  'option_statements.py',
  'pair.py',
  'program.py',
  'real_run.py',
  'real_view.py',
  'rerun.py',
  'runners.py',
  'scratch.py',
  'side_run.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'autosave/continuing/setup')
