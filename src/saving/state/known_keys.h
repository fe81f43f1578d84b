/* Keeps keys of the known formats (messages/key-formats.txt) out of version records, and so out of
 * mirrors. A record has a marker with a checksum in place of each key. The key itself is in a file
 * of that name in `keys` beside the store, which is never copied. On a machine without that file,
 * the marker stays. python/reitos/resources/known_keys.py does the same for variables.
 *
 * Any thread. Calls block on the local disk if they meet a key or a marker.
 */
#ifndef REITOS_STATE_KNOWN_KEYS_H
#define REITOS_STATE_KNOWN_KEYS_H

#include "base/formats/json.h"

#define KEY_MARKER "********key-" /* followed by 8 hexadecimal digits */

enum key_action {
    KEYS_HIDE,  /* store each key, and put its marker in its place */
    KEYS_SHOW,  /* put each stored key in the place of its marker */
    KEYS_ERASE, /* remove each key from the folder */
};

/* Applies the action to all strings in `value`, in place. `store` is the store's path. Only
 * KEYS_HIDE fails, if it cannot store a key. */
int known_keys_apply(const char *store, enum key_action action, json_t *value,
                     struct err *e) WARN_UNUSED;

#endif
