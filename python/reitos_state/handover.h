/* The kernel's end of a shared stream: a save that the daemon reads from the staging area itself
 * (history/statechan.h, "Shared streams").
 *
 * Its socket carries no data. It decides who gets the area: either our byte that withdraws the save
 * arrives, or the socket was shut down first and the save is written. The end of this process shuts
 * it down too. The socket holds the whole state, so any thread may call these functions.
 */
#ifndef REITOS_STATE_HANDOVER_H
#define REITOS_STATE_HANDOVER_H

#include <stdbool.h>
#include <sys/types.h>

/* A descriptor that the notebook's code may close, and whose number it may reuse. Zeroed: none. */
struct own_fd {
    bool is_set;
    int number;
    dev_t device;
    ino_t inode;
};
struct own_fd own_fd_take(int number);   /* none if it is -1 */
int own_fd_get(const struct own_fd *fd); /* -1 if there is none, or it is no longer ours */
void own_fd_close(struct own_fd *fd);

enum handover { HANDOVER_NONE, HANDOVER_PARKED, HANDOVER_WRITING }; /* as in daemon/sender.py */

enum handover handover_state(const struct own_fd *socket);
/* Asks the daemon to write the save, if one is parked. */
void handover_write(const struct own_fd *socket);
/* Returns true if a save was parked. The daemon will then never write it. */
bool handover_withdraw(const struct own_fd *socket);

#endif
