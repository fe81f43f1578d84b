/* Which pages of this process's memory were written since they were last looked at.
 *
 * Linux 6.7's asynchronous write protection (userfaultfd) with PAGEMAP_SCAN: the first write to a
 * page costs a fault and is noted, whoever writes: Python, C code, read(2) of the system. What
 * escapes it: memory that others map too, and devices. So it suits private memory of an allocator.
 * Finding two written pages in 1 GiB takes under a millisecond.
 *
 *     pages_watch(p, a, len)                    // from now on
 *     n = pages_written(p, a, len, cb, arg)     // since then, or since the last call
 *
 * Only pages that lie wholly in [a, a + len) are watched: what shares a page with something else is
 * the caller's to compare. Memory that was given back to the system since counts as written, and
 * where it was mapped anew ERR_GONE says so: watch it again, all of it may have changed. A process
 * that is forked has to open its own. Not for two threads at once.
 */
#ifndef REITOS_STATE_PAGES_H
#define REITOS_STATE_PAGES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include "base/err.h"

#define PAGES_SIZE ((size_t)getpagesize())

/* Whether the address is in resident memory that is neither shared nor a file's. False if unknown.
 */
bool pages_is_private(const void *a);

struct pages;
/* ERR_UNSUPPORTED: an older Linux, or a container that forbids it. */
int pages_open(struct pages **ret, struct err *e) WARN_UNUSED;
void pages_close(struct pages *p); /* NULL-safe; nothing is watched any more */

int pages_watch(struct pages *p, const void *a, size_t len, struct err *e) WARN_UNUSED;
/* Writes cause no more faults, and all pages count as written. */
void pages_unwatch(struct pages *p, const void *a, size_t len);
/* Calls back for each stretch that was written, in order, and watches it again from before the
 * call: what is written meanwhile shows up next time. */
typedef void (*pages_cb)(void *arg, const char *from, const char *to);
int pages_written(struct pages *p, const void *a, size_t len, pages_cb cb, void *arg,
                  struct err *e) WARN_UNUSED;

#endif
