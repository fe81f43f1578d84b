custom_target(input: 'sitecustomize.py', output: 'sitecustomize.py', kwargs: copy_file)
install_data('sitecustomize.py', install_dir: package_dir / 'script' / 'hook')
