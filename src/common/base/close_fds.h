/* Closes ranges of descriptors, also where close_range() is missing (before Linux 5.9) or denied.
 *
 * These functions make only direct system calls. They are safe after fork() in a threaded process,
 * and preloaded libraries that track descriptors do not see them. */
#ifndef REITOS_BASE_CLOSE_FDS_H
#define REITOS_BASE_CLOSE_FDS_H

#include <stdbool.h>

/* Closes `first` and every higher descriptor. */
void close_fds_from(int first);

/* Gives the calling thread a descriptor table of its own, which holds only `kept`. Returns false,
 * and closes nothing, if the system does not allow that. */
bool close_fds_in_thread(int kept);

#endif
