state_lib = static_library('state', 'arrow_format.c',
  'forget.c', 'forget_inputs.c', 'image.c', 'known_keys.c', 'matcher.c', 'pages.c', 'rec.c', 'reference.c', 'stream.c',
  'tree.c', 'tree_bytes.c', 'tree_cache.c', 'tree_diff.c', 'tree_link.c',
  'tree_names.c', 'tree_page.c', 'tree_write.c', 'version.c',
  dependencies: [store, xxhash.partial_dependency(includes: true, compile_args: true)])
state = declare_dependency(link_with: state_lib, dependencies: store)
# What the Python extension compiles in: it is loaded into kernels and links no other library.
state_sources = files('image.c', 'pages.c', 'rec.c', '../../common/base/alloc.c', '../../common/base/buf.c', '../../common/base/err.c',
  '../../common/base/close_fds.c',
  '../../common/base/sys.c', 'arrow_format.c')
