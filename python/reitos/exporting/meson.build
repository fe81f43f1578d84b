module_files = files(
  '__init__.py',
  'command.py',
  'formats.py',
  'models.py',
  'shards.py',
)
foreach f : module_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(module_files, install_dir: package_dir / 'exporting')
