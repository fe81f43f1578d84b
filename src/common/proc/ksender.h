/* A kernel's background save (reitos_state/sender.h), as /proc shows it. Any thread may ask. A
 * process that is gone has none. */
#ifndef REITOS_PROC_KSENDER_H
#define REITOS_PROC_KSENDER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

bool ksender_is(pid_t task); /* a sender's thread or clone */
bool ksender_is_busy(pid_t kernel);
int64_t ksender_staging_kib(pid_t pid); /* resident; slow for a large process */

#endif
