wire_lib = static_library('wire', 'frame.c', 'httpc.c', 'httpc_loop.c', 'httpc_signed.c',
  'jmsg.c', 'jmsg_ws.c', 'jscan.c', 'jsession.c', 'link.c', 'link_keys.c', 'nb.c',
  'nb_cell.c', 'nb_read.c', 'nb_redirect.c',
  'nb_upgrade.c', 'nb_widgets.c', 'nb_write.c', 'notice.c', 'sigv4.c', 'textfold.c', 'vscode.c', 'zmq_uv.c',
  dependencies: [base, zmq, curl, ssl])
wire = declare_dependency(link_with: wire_lib, dependencies: [base, zmq, curl, ssl])
