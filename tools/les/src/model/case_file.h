/* A case that a text file defines; docs/tools/les.md specifies the format. Any thread. */
#ifndef LES_MODEL_CASE_FILE_H
#define LES_MODEL_CASE_FILE_H

#include "model/sounding.h"

#define CASE_FILE_BYTES_MAX (1 << 20)

struct les_case_file {
    struct les_case problem; /* first, so that its functions can find the rest */
    struct les_sounding sounding;
    char name[32]; /* a digest of the values, so that a checkpoint detects an edited case */
};

/* `path` only labels messages. The caller frees the result.
 * Errors: ERR_INVALID, which names the line, and ERR_MEMORY. */
int les_case_file_parse(const char *path, const char *text, struct les_case_file **ret,
                        struct err *e) WARN_UNUSED;
void les_case_file_free(struct les_case_file *file); /* NULL-safe */

#endif
