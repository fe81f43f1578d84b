/* Lets kernel proxies follow their kernels between an on-demand server and its workers. It speaks
 * the shim's protocol at DATA/relay/run/shim.sock (shim/shim.h). Loop thread only.
 *
 * It answers `hello`, `list` and `own`, and forwards other operations that have `k` to the kernel's
 * shim, after any migration. A client gets events only for the kernel that it last started or took
 * over. Each model has `journal`, the folder to read. The relay adds `relaunch` to `start`: the
 * fields with which another node starts the kernel, which shims repeat in its model.
 */
#ifndef REITOS_CLUSTER_SHIM_RELAY_H
#define REITOS_CLUSTER_SHIM_RELAY_H

#include "gateway/core/gw.h"

struct shim_relay;
/* `gw` is borrowed, and has a cluster. Call shim_relay_close() after an error too. */
int shim_relay_open(struct gw *gw, struct shim_relay **ret, struct err *e) WARN_UNUSED;
void shim_relay_close(struct shim_relay *r); /* NULL-safe; disconnects the proxies */

#endif
