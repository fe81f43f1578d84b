/* Where a data folder and its mirror are. Locks, sockets and SQLite are not safe on a network file
 * system, so a default data folder there becomes the mirror of a private folder on a local disk.
 * Unless noted, no call touches a mirror that was named explicitly. Any thread.
 */
#ifndef REITOS_BASE_DATA_FOLDER_H
#define REITOS_BASE_DATA_FOLDER_H

#include <stdbool.h>

#include "base/err.h"

const char *data_folder_job(void); /* the ID of the batch scheduler's job; NULL outside one */
/* `path` if it exists, or else its nearest ancestor that does. Heap. */
char *data_folder_existing_ancestor(const char *path);
/* Chooses a folder on a file system that is known to be local. `scratch` is the option. *ret is
 * borrowed. */
int data_folder_local_disk(const char *scratch, bool is_temporary, const char **ret,
                           struct err *e) WARN_UNUSED;
/* Sets *ret (heap) to the local folder that replaces `usual`, unless that is local itself. With
 * `per_job`, jobs that run at the same time get different ones. Main thread only. */
int data_folder_choose(const char *scratch, const char *usual, bool per_job, char **ret,
                       struct err *e) WARN_UNUSED;
/* Creates the local data folder for `shared`. Every process of the user on this machine gets the
 * same path. Heap. */
int data_folder_scratch(const char *scratch, const char *shared, char **ret,
                        struct err *e) WARN_UNUSED;
/* A data folder remembers its mirror, because its store may refer to chunks that are only there.
 * "" forgets it. */
int data_folder_remember_mirror(const char *data, const char *mirror, struct err *e) WARN_UNUSED;
char *data_folder_mirror(const char *data); /* heap; NULL: none */

/* These two touch a mirror's folder, and so may block. */
/* ERR_CONFIG if the folder is missing, and seems to belong on a drive that is not mounted. */
int data_folder_check_mounted(const char *mirror, struct err *e) WARN_UNUSED;
/* Whether the folder is on a container's own layer, and notices about that are wanted. */
bool data_folder_ends_with_container(const char *folder);

/* Whether the data folder is on a container's own layer, and the user has yet to be told. */
bool data_folder_needs_container_notice(const char *data);

#endif
