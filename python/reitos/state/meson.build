state_files = files(
  '__init__.py',
  'ambient.py',
  'cell_files.py',
  'changes.py',
  'channel.py',
  'checkout.py',
  'coalesce.py',
  'effects.py',
  'errors.py',
  'hooks.py',
  'host_memory.py',
  'idle.py',
  'input_history.py',
  'kernel.py',
  'late.py',
  'link.py',
  'load.py',
  'mark.py',
  'mentions.py',
  'modules.py',
  'names.py',
  'patches.py',
  'recompute.py',
  'record.py',
  'restored.py',
  'resume.py',
  'save.py',
  'status_file.py',
)
foreach f : state_files
  fs.copyfile(f)
endforeach
install_data(state_files, install_dir: package_dir / 'state')
subdir('libraries')
