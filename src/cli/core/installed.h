/* Finds the private files that were built or installed with this program. */
#ifndef REITOS_CLI_INSTALLED_H
#define REITOS_CLI_INSTALLED_H

#include "base/err.h"

/* `name` is relative to the build folder, or to lib/reitos of an installation. Sets *ret to its
 * resolved path, on the heap. ERR_UNAVAILABLE. */
int installed_find(const char *name, char **ret, struct err *e) WARN_UNUSED;

#endif
