/* Parses parameter files: YAML (libyaml) or JSON. Main thread only. */
#ifndef REITOS_CLI_PARAM_FILE_H
#define REITOS_CLI_PARAM_FILE_H

#include "base/formats/json.h"

#define PARAM_FILE_MAX ((size_t)1 << 20) /* bytes */

/* Parses one mapping into an object (new reference); an empty document gives an empty object.
 * Keys become strings, as in papermill. Appends strings to the array `warnings`.
 * Nesting and alias expansion are bounded. Errors are ERR_PARSE and give the line. */
int param_file_parse(const char *text, size_t len, json_t *warnings, json_t **ret,
                     struct err *e) WARN_UNUSED;

#endif
