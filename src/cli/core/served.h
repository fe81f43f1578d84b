/* Where a file lies below the folder that the daemon serves: sessions go by that path. */
#ifndef REITOS_CLI_SERVED_H
#define REITOS_CLI_SERVED_H

#include "cli/core/cli.h"

struct served {
    char *root; /* of the daemon that runs, or ran last; NULL: not known */
    char *file; /* absolute path; what it leads to need not exist */
    char *path; /* below the root; NULL: outside */
};

/* `name` as a path from the current folder. */
void served_find(const struct cli *c, const char *name, struct served *ret);
void served_free(struct served *s);
/* The id of the kernel that runs for a served path, borrowed from `kernels` (ask.h), or NULL. */
const char *served_kernel(const json_t *kernels, const char *path);

#endif
