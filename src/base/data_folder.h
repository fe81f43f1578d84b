/* Where a data folder and its mirror are. Locks, sockets and SQLite are not safe on a network file
 * system, so a default data folder there becomes the mirror of a private folder on a local disk.
 * No call touches a mirror that was named explicitly. Any thread.
 */
#ifndef REITOS_BASE_DATA_FOLDER_H
#define REITOS_BASE_DATA_FOLDER_H

#include "base/err.h"

/* The network file system that holds `path`, or would if it were created; NULL for a local one. */
const char *data_folder_network_type(const char *path);
/* Creates the local data folder that stands in for `shared`, in `scratch` or, if that is empty, in
 * /var/tmp or /tmp. Every process of the user on this machine gets the same path. Heap. */
int data_folder_scratch(const char *scratch, const char *shared, char **ret,
                        struct err *e) WARN_UNUSED;
/* A data folder remembers its mirror, because its store may refer to chunks that are only there.
 * "" forgets it. */
int data_folder_remember_mirror(const char *data, const char *mirror, struct err *e) WARN_UNUSED;
char *data_folder_mirror(const char *data); /* heap; NULL: none */

#endif
