/* JSON: the only place that knows jansson. Trees are jansson's json_t with its reference rules;
 * these helpers add strict parsing with a position, and field access that never fails.
 * Any thread after json_setup(); a tree belongs to one thread at a time. */
#ifndef REITOS_BASE_JSON_H
#define REITOS_BASE_JSON_H

#include <jansson.h>
#include <stdbool.h>

#include "base/buf.h"
#include "base/err.h"

#define JSON_TEXT_MAX ((size_t)1 << 30)

void json_setup(void); /* seeds the hash function; once, before threads */

/* Parses one value, whole input. Rejects duplicate keys, bad UTF-8, excess depth. Half of a
 * surrogate pair becomes U+FFFD. A number beyond 64 bits becomes a string of our own kind, which
 * json_write() and nb_write() write as the number that it was.
 * ERR_PARSE with "line L column C: reason". New reference in *ret. */
int json_parse(const void *text, size_t len, json_t **ret, struct err *e) WARN_UNUSED;
/* Also accepts what Python's json module does: duplicate keys (the last wins), NaN, Infinity and
 * -Infinity. nb_write() preserves these numbers; json_write() writes null, for browsers. */
int json_parse_lenient(const void *text, size_t len, json_t **ret, struct err *e) WARN_UNUSED;
/* The digits of such a number, borrowed; NULL for anything else. */
const char *json_number_text(const json_t *v);

/* Compact text appended to `b`. */
int json_write(const json_t *v, struct buf *b) WARN_UNUSED;
char *json_text(const json_t *v); /* compact heap string */

/* Borrowed values; `def` (or 0/false) when absent or of another type. `o` may be NULL. */
const char *json_get_str(const json_t *o, const char *key, const char *def);
int64_t json_get_int(const json_t *o, const char *key, int64_t def);
int json_get_bool(const json_t *o, const char *key, int def);

/* Set a member of `o`, and return 0. A string is copied. They return -1 and change nothing if `o`
 * is no object, or if the key or the string is NULL or not UTF-8. */
int json_set_str(json_t *o, const char *key, const char *value);
int json_set_int(json_t *o, const char *key, int64_t value);
int json_set_bool(json_t *o, const char *key, bool value);

/* Declares `json_t *item`, borrowed, and points it at each element of `array` in turn. Anything
 * but an array has no elements. The outer loop runs once: it only declares the index. */
#define json_foreach_item(item, array)                                           \
    for (size_t item##_index = 0, item##_once = 1; item##_once; item##_once = 0) \
        for (json_t * item; (item = json_array_get(array, item##_index)); item##_index++)

static inline void autojson_fn(json_t **v)
{
    json_decref(*v);
}
#define autojson __attribute__((cleanup(autojson_fn)))

#endif
