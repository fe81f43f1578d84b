/* Imports the state of an earlier release's on-demand server, which kept its metadata in etcd and
 * carried its data folder between hosts as DIR/data.tar. The archive is never changed. Blocking.
 * Both paths are absolute. */
#ifndef REITOS_CLI_DATA_ARCHIVE_H
#define REITOS_CLI_DATA_ARCHIVE_H

#include <stdbool.h>

#include "base/err.h"

/* Before the server starts. Local contents that an archive replaces and lacks are moved aside, with
 * a warning. *ret_pending: call data_archive_finish() once the mirror has everything. */
int data_archive_import(const char *dir, const char *data, bool *ret_pending,
                        struct err *e) WARN_UNUSED;
/* Servers on other hosts ignore this archive from now on. */
int data_archive_finish(const char *dir, struct err *e) WARN_UNUSED;

#endif
