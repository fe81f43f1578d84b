/* Merges the usage logs of all nodes into a temporary one for `reitos usage`. Blocking. */
#ifndef REITOS_CLI_USAGE_CLUSTER_H
#define REITOS_CLI_USAGE_CLUSTER_H

#include "cli/core/cli.h"
#include "device/usage.h"

struct usage_source {
    struct conf conf;    /* for usage_report(); borrows its strings */
    char *folder;        /* of the merged log; NULL if the local log is used */
    uint64_t unreadable; /* lines that the nodes skipped */
};

/* Selects the local log outside a cluster, and with --local or --broker. Nodes that do not respond
 * are omitted with a warning. Call usage_source_close() also after a failure. */
int usage_source_open(const struct cli *c, const struct usage_query *q, struct usage_source *ret,
                      struct err *e) WARN_UNUSED;
void usage_source_close(struct usage_source *source);

#endif
