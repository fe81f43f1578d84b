/* For commands that read saved versions without a daemon. */
#ifndef REITOS_CLI_STORED_H
#define REITOS_CLI_STORED_H

#include "base/config/conf.h"

/* Brings the data folder's metadata up to date with its mirror, if it has one. */
int stored_pull(const struct conf *conf, struct err *e) WARN_UNUSED;

#endif
