/* The staging area: memory that a save copies data into, for the sender (sender.h).
 *
 * New pages cost about ten times as much as the copy, so the area can be kept for the next save.
 * Linux may take its pages back meanwhile. A forked process does not inherit the mapping. One
 * thread at a time.
 */
#ifndef REITOS_STATE_STAGING_H
#define REITOS_STATE_STAGING_H

#include <stdbool.h>
#include <stddef.h>

struct staging { /* zeroed at the start; sizes are bytes */
    char *base;
    size_t size, used;
    bool is_kept;
};

/* Empties the area, and grows it to `bytes`. With `keep`, it lasts until it is released. False if
 * there is no memory. */
bool staging_reserve(struct staging *s, size_t bytes, bool keep);
/* Returns the copy, or NULL if it exceeds what was reserved. */
const void *staging_copy(struct staging *s, const void *data, size_t len);
/* The copies have been read. */
void staging_finish(struct staging *s);
void staging_release(struct staging *s);

#endif
