/* The staging area: memory that a save copies data into, for the sender (sender.h).
 *
 * New pages cost about ten times as much as the copy, so the area can outlast a save:
 *
 * - A *kept* area is MADV_FREE. Linux takes its pages back when memory is short, and some hosts do
 *   so within seconds anyway.
 * - A *held* area has a thread that faults its pages in, and then watches the memory. The area
 *   becomes a kept one once the process, a control group or the host needs it. The thread pauses
 *   during a save.
 *
 * A held area may be *shared*: a memory file, in which a save can be handed over to the daemon
 * (handover.h). Linux cannot take such pages back, so they are freed when the hold ends. A save in
 * them is written first, and is abandoned only if a control group or the host runs out of memory.
 *
 * A forked process does not inherit the mapping. One caller at a time.
 */
#ifndef REITOS_STATE_STAGING_H
#define REITOS_STATE_STAGING_H

#include <stdatomic.h>
#include <stdint.h>

#include "handover.h"
#include "memory_use.h"
#include "parallel_copy.h"

#define STAGING_COPIES_MAX 128

struct staging { /* zeroed at the start; sizes are bytes */
    char *base;
    size_t size, used;
    struct own_fd file;       /* set if it is shared */
    struct own_fd socket;     /* of the last save that was handed over */
    atomic_bool has_given_up; /* that save, for lack of memory */
    bool is_kept;
    struct copy pending[STAGING_COPIES_MAX];
    size_t pending_count;
    atomic_bool is_held;          /* any thread may clear it */
    atomic_size_t resident;       /* from the start of a held area */
    uint64_t memory_max;          /* of the process, while the area is held */
    struct memory_groups *groups; /* owned; NULL until it is first held */
    char *locked;                 /* see staging_lock() */
    size_t locked_len;
    bool has_holder;
    pthread_t holder;
    atomic_int stop; /* a futex: before glibc 2.30, semaphores wait by the wall clock */
};

/* Resizes the area, and holds it until the rest of the process has grown by `spare` bytes. Without
 * memory or a thread it is not held. It takes over `groups`, which is allocated. The area stays
 * private if the system refuses to `share` it. */
void staging_hold(struct staging *s, size_t bytes, uint64_t spare, struct memory_groups *groups,
                  bool share);
/* Empties the area, and grows it to `bytes`. With `keep`, it lasts until it is released. False if
 * there is no memory. */
bool staging_reserve(struct staging *s, size_t bytes, bool keep);
/* Returns the next `len` bytes, or NULL if they exceed what was reserved. */
char *staging_take(struct staging *s, size_t len);
/* As staging_take(), and fills them. `data` must stay valid until staging_flush(). */
const char *staging_copy(struct staging *s, const char *data, size_t len);
void staging_flush(struct staging *s);
/* Before a GPU driver page-locks whole pages. False unless they are held and no others are locked.
 * If staging_unlock() does not follow within the save, the area is released without these pages:
 * the driver would go on using them for whatever was mapped at their addresses. */
bool staging_lock(struct staging *s, char *pages, size_t len);
void staging_unlock(struct staging *s);
/* Returns the size of a shared area for `bytes` of buffers, with their frames' headers. */
size_t staging_shared_size(size_t bytes);
/* In place of staging_finish(): stamps the first 8 bytes with `serial`, and takes `socket`. */
void staging_hand_over(struct staging *s, uint64_t serial, int socket);
/* The copies have been read. */
void staging_finish(struct staging *s);
/* The daemon writes a save that was handed over, and keeps the memory until then. */
void staging_release(struct staging *s);

#endif
