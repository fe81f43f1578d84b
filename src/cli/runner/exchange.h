/* JSON requests and replies between the runner and Python code, through a memory file.
 *
 * The runner writes a request, makes Python run with the file's path, and reads the reply that has
 * replaced the request. One thread; calls do not wait for Python.
 */
#ifndef REITOS_CLI_EXCHANGE_H
#define REITOS_CLI_EXCHANGE_H

#include "cli/core/cli.h"

struct exchange {
    int fd;
    char *path; /* for other processes; NULL unless open */
};

int exchange_open(struct exchange *x, struct err *e) WARN_UNUSED;
void exchange_close(struct exchange *x); /* also accepts a zeroed one */
int exchange_write(struct exchange *x, const json_t *request, struct err *e) WARN_UNUSED;
/* New reference in *ret. */
int exchange_read(struct exchange *x, json_t **ret, struct err *e) WARN_UNUSED;

#endif
