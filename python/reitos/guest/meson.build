guest_files = files('__init__.py', 'commands.py', 'earlier_secrets.py', 'extension.py', 'identity.py',
  'host.py', 'offer.py', 'protection.py', 'store.py')
foreach f : guest_files
  fs.copyfile(f)
endforeach
install_data(guest_files, install_dir: package_dir / 'guest')
