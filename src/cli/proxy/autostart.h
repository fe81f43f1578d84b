/* Keeps a daemon running for a kernel proxy, because only a daemon stores versions. If the data
 * folder has none, this starts `reitosd --background` on a Unix socket. One thread. */
#ifndef REITOS_CLI_AUTOSTART_H
#define REITOS_CLI_AUTOSTART_H

#include <stdbool.h>

#include "base/config/conf.h"

struct autostart {
    const struct conf *conf; /* borrowed */
    int lock_fd;             /* open until the process exits; it keeps the daemon running */
    int64_t restart_us;      /* monotonic; no daemon is started before */
};

/* Blocks until a daemon is ready, for up to 30 s. The error has the daemon's own reason. */
int autostart_begin(struct autostart *a, const struct conf *conf, struct err *e) WARN_UNUSED;
/* Replaces a daemon that has exited, without waiting. Call it periodically after a successful
 * autostart_begin(). */
void autostart_poll(struct autostart *a);
/* Whether the data folder is a cluster node's. Only its operator can start that daemon. */
bool autostart_is_cluster_node(const struct conf *conf);

#endif
