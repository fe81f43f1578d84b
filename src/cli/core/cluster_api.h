/* Cluster-wide queries through the local daemon. Blocking; results are new references. */
#ifndef REITOS_CLI_CLUSTER_API_H
#define REITOS_CLI_CLUSTER_API_H

#include "cli/core/cli.h"

/* The node name of the data folder's daemon, or NULL if none runs or it is not in a cluster. Sends
 * no request. The caller frees the result. */
char *cluster_local_node(const struct cli *c);
/* As ask_kernels(), but for all nodes; in a cluster each model has a field `node`. Warns and lists
 * only local kernels if the daemon does not respond. */
int cluster_list_kernels(const struct cli *c, json_t **ret, struct err *e) WARN_UNUSED;
/* Sends a query of history/stateask.h to the node that runs `target`, a notebook path or kernel ID
 * prefix. ERR_NOT_FOUND if the cluster has no such versions. */
int cluster_query_versions(const struct cli *c, const char *target, const json_t *query,
                           json_t **ret, struct err *e) WARN_UNUSED;

#endif
