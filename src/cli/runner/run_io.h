/* Input and output of `reitos run`. The path "-" is stdin or stdout. All calls block. */
#ifndef REITOS_CLI_RUN_IO_H
#define REITOS_CLI_RUN_IO_H

#include "base/formats/json.h"

/* Whether `path` is "-", a pipe or a device, which can be read or written only once. */
int run_io_is_stream(const char *path);

/* Reads at most `max` bytes; a larger file is refused unread. ERR_INVALID, naming the path. */
int run_io_read(const char *path, size_t max, struct buf *out, struct err *e) WARN_UNUSED;

/* Reads, upgrades and checks a notebook. New reference in *ret. ERR_INVALID. */
int run_io_read_notebook(const char *path, json_t **ret, struct err *e) WARN_UNUSED;

/* Replaces a file atomically, or writes to a stream. *ret_bytes is the size written. */
int run_io_write_notebook(const char *path, const json_t *notebook, size_t *ret_bytes,
                          struct err *e) WARN_UNUSED;

#endif
