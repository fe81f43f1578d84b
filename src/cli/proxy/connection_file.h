/* The contents of a Jupyter connection file: where a kernel listens, and with which keys. Loop
 * thread only. */
#ifndef REITOS_CLI_CONNECTION_FILE_H
#define REITOS_CLI_CONNECTION_FILE_H

#include <stdbool.h>

#include "base/err.h"
#include "wire/zmq_uv.h"

#define CONNECTION_FILE_MAX ((size_t)1 << 16) /* bytes */

enum { SOCK_SHELL, SOCK_CONTROL, SOCK_STDIN, SOCK_IOPUB, SOCK_HB, SOCK_COUNT };

struct connection_file {
    char *endpoints[SOCK_COUNT];
    char *key;         /* signs messages; empty if they are not signed */
    char *kernel_name; /* may be empty */
    bool is_encrypted;
    struct zcurve curve; /* if encrypted */
};

/* ERR_PARSE unless `text` is JSON, and ERR_CONFIG for a missing or invalid field. A file that has
 * a CurveZMQ key is either encrypted or an error; see also zcurve_init(). */
int connection_file_parse(const char *text, size_t len, struct connection_file *ret,
                          struct err *e) WARN_UNUSED;
void connection_file_free(struct connection_file *f); /* the members; also of a zeroed struct */

#endif
