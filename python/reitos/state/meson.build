state_files = files(
  '__init__.py',
)
foreach f : state_files
  custom_target(input: f, output: fs.name(f), kwargs: copy_file)
endforeach
install_data(state_files, install_dir: package_dir / 'state')
subdir('common')
subdir('pytorch')
subdir('process')
subdir('frames')
subdir('objects')
subdir('adapters')
subdir('daemon')
subdir('saving')
subdir('restoring')
subdir('idling')

# A module that has moved must not stay behind in a build or an installation: its stored name would be ambiguous.
prune = 'cd "$1" && for f in */*.py; do [ -e "$0/$f" ] || rm -f "$f"; done'
run_command('sh', '-c', prune, meson.current_source_dir(), meson.current_build_dir(), check: true)
if package != 'wheel'
  meson.add_install_script('sh', '-c', 'cd "$MESON_INSTALL_DESTDIR_PREFIX" && ' + prune,
    meson.current_source_dir(), package_dir / 'state')
endif
