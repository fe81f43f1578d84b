/* The actions of `reitos cluster` that set up nodes. Blocking. */
#ifndef REITOS_CLI_CLUSTER_H
#define REITOS_CLI_CLUSTER_H

#include <stdbool.h>

#include "cli/provision/provider.h"

/* Makes the keys of one more node of the cluster whose folder --dir names, and puts them into `to`,
 * an absolute path: node.pem is its --node-key. *ret_meta: its --meta; heap. */
int cluster_keys(const struct cli *c, const char *name, const char *address, const char *to,
                 char **ret_meta, struct err *e) WARN_UNUSED;

/* Whether this is the certificate of that cluster's authority. */
int cluster_is_of(const struct cli *c, const char *authority);

const char *cluster_folder(const struct cli *c); /* --dir, or its default */
int cluster_port(const struct cli *c, int *ret, struct err *e) WARN_UNUSED; /* --port, or 0 */
/* Whether the folder is that of an on-demand server, whose nodes are its workers. */
bool cluster_has_server(const struct cli *c);

int cluster_run_init(struct cli *c, struct err *e);
int cluster_run_join(struct cli *c, struct err *e);
int noderun_run(struct cli *c, struct err *e); /* node: in the foreground (noderun.c) */
int slurm_up(struct cli *c, struct err *e);    /* up: submits jobs that do that (slurm.c) */
int on_demand_run(struct cli *c, const struct provider_ops *provider,
                  struct err *e);             /* up --on-demand (on_demand.c) */
int slurm_down(struct cli *c, struct err *e); /* down: lets them end */

#endif
