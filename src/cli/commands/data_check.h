/* Checks the user's data folder, for commands whose test kernel uses a temporary one. Blocking. */
#ifndef REITOS_CLI_DATA_CHECK_H
#define REITOS_CLI_DATA_CHECK_H

#include "base/config/conf.h"

/* Fails, with the cause, if state could not be saved in conf->data. Creates and changes nothing,
 * and a daemon may be running. */
int data_check_writable(const struct conf *conf, struct err *e) WARN_UNUSED;

#endif
