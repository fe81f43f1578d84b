http_deps = [base, lws, ssl]
http_lib = static_library('http',
  'http.c',
  'http_body.c',
  'http_conn.c',
  'http_net.c',
  'http_parse.c',
  'http_reply.c',
  'http_req.c',
  'http_ws.c',
  'mime.c',
  'origin.c',
  'range.c',
  'static.c',
  'throttle.c',
  'urltext.c',
  'ws_frame.c',
  dependencies: http_deps)
http = declare_dependency(link_with: http_lib, dependencies: http_deps)
