/* The request of a suspended cell: one whose process has ended so that the cell can continue on a
 * node with a GPU (docs/internals/design.md). It keeps its message ID, so clients see one
 * execution. Its metadata has the kernel's ticket, and its code continues from the savepoint.
 * A *preempted* one has stepped aside for others (kernel_preempt.c). It needs no job, and keeps its
 * code, which decides its resources. The kernel gets the ticket's command instead.
 * Pure; arguments are borrowed. */
#ifndef REITOS_SHIM_SUSPENDED_H
#define REITOS_SHIM_SUSPENDED_H

#include <stdbool.h>

#include "wire/jmsg.h"

#define SUSPENDED_TICKET "reitos_suspended" /* as in python/reitos/demand/suspension.py */

/* A new reference; NULL if `cell` is malformed or would be too large. */
struct jmsg *suspended_request(const struct jmsg *cell, json_t *ticket);
json_t *suspended_ticket(const struct jmsg *cell);    /* a new reference, or NULL */
bool suspended_is_preempted(const struct jmsg *cell); /* false for NULL */
bool suspended_is_any(const struct jmsg *cell);       /* that, or it is for a job */
/* Which of the cell's jobs it waits for or runs in, from 1. 0 if it is NULL or not suspended. */
int64_t suspended_job(const struct jmsg *cell);
int64_t suspended_memory_mib(const struct jmsg *cell); /* of the process that ended; or 0 */
/* How the user can continue it, if it does not get its node. Heap; NULL if it has no savepoint. */
char *suspended_offer(const struct jmsg *cell);

#define AUTOMATIC_TICKET \
    "reitos_automatic" /* as in python/reitos/autosave/continuing/continued_output.py */
/* The request of a cell that continues after a crash (kernel_continue.c). A request has only its
 * latest ticket. `ticket` is borrowed. A new reference; NULL if either is malformed. */
struct jmsg *suspended_automatic_request(const struct jmsg *cell, json_t *ticket);

#endif
