/* Infers the type of a parameter value from its text, by the rules that papermill uses.
 * Results are new references; numbers are represented as by json_parse_lenient. Main thread. */
#ifndef REITOS_CLI_SCALAR_H
#define REITOS_CLI_SCALAR_H

#include "base/formats/json.h"

/* For -p NAME VALUE: True, False, None, what Python's int() or float() accepts, otherwise a
 * string. NULL if the text is not UTF-8. */
json_t *scalar_from_argument(const char *text);

/* For an unquoted YAML 1.1 scalar; dates are strings. NULL if a non-decimal integer exceeds 64
 * bits. Sets *warning to a static string if the type is likely to be unintended. */
json_t *scalar_from_yaml(const char *text, const char **warning);

#endif
