/* Shares the login token and cookie secret between nodes. Loop thread only. */
#ifndef REITOS_CLUSTER_AGREE_H
#define REITOS_CLUSTER_AGREE_H

#include "gateway/core/gw.h"

/* Takes the secrets of the cluster's logins, or gives it ours; runs the loop meanwhile. Before
 * requests are served. */
void auth_agree(struct auth *a);

#endif
