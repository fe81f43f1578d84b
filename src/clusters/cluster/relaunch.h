/* How another node starts a proxy's kernel. Its program, folder and environment are the client's,
 * so no kernelspec describes them. They travel as "relaunch" in the kernel's model. Loop thread
 * only. */
#ifndef REITOS_CLUSTER_RELAUNCH_H
#define REITOS_CLUSTER_RELAUNCH_H

#include <stdbool.h>

#include "base/formats/json.h"

/* Adds it to a proxy's start request, whose environment then extends the node's. `workers` is the
 * option of that name. */
void relaunch_attach(json_t *request, const char *workers);
/* A start request, as a new reference; NULL unless `model` is that of a proxy's kernel. On the
 * server, the kernel stops with the daemon, as its proxy does. A worker's fails over instead. */
json_t *relaunch_request(const json_t *model, bool is_server);

#endif
