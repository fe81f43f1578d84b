/* The mirrors that a data folder has read, which tells an outage from a wrong location.
 *
 * <data>/mirror.reached has one location on each line, the latest first. Only the process that
 * holds the store writes it. If that fails, an outage of the mirror is taken for a wrong location.
 */
#ifndef REITOS_MIRROR_REACHED_H
#define REITOS_MIRROR_REACHED_H

#include <stdbool.h>

#include "base/err.h"

/* Creates the list if it is missing. Call it before the data folder remembers another mirror: in a
 * folder of an earlier release, the remembered one counts as reached. */
int reached_create(const char *data, struct err *e) WARN_UNUSED;
int reached_add(const char *data, const char *mirror, struct err *e) WARN_UNUSED;
bool reached_includes(const char *data, const char *mirror);

#endif
