base_lib = static_library('base',
  'alloc.c', 'buf.c', 'conf.c', 'conf_text.c', 'crypto.c', 'err.c', 'fs.c', 'fs_write.c', 'listener.c',
  'json.c', 'json5.c', 'json_repair.c', 'log.c', 'loop.c', 'number.c', 'outq.c', 'proc.c', 'sys.c', 'utf8.c',
  'conf_value.c', 'fs_preserve.c', 'text.c',
  include_directories: src, dependencies: [uv, jansson, crypto, inih])
base = declare_dependency(link_with: base_lib, include_directories: src,
  dependencies: [uv, jansson, crypto, inih])
