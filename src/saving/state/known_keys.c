#include "state/known_keys.h"

#include <pthread.h>
#include <regex.h>
#include <stdbool.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "base/messages.h"

static regex_t keys, markers;

static void compile(void)
{
    if (regcomp(&keys, KEY_FORMATS, REG_EXTENDED) != 0 ||
        regcomp(&markers, "[*]{8}key-[0-9a-f]{8}", REG_EXTENDED) != 0)
        abort();
}

/* Appends what takes the place of `found`, which is a key or a marker. */
static int replace(const char *store, enum key_action action, const char *found, struct buf *out,
                   struct err *e)
{
    char checksum[SHORT_CHECKSUM_HEX];
    if (action != KEYS_SHOW)
        short_checksum_hex(found, checksum);
    const char *name = action == KEYS_SHOW ? found + strlen(KEY_MARKER) : checksum;
    autofree char *folder = xasprintf("%s/../keys", store);
    autofree char *path = xasprintf("%s/%s", folder, name);
    if (action == KEYS_SHOW) {
        autobuf struct buf key = BUF_INIT(BUF_DEFAULT_MAX);
        bool is_stored = fs_read_path(path, key.max, &key, NULL) == 0;
        return buf_puts(out, is_stored ? buf_str(&key) : found);
    }
    int rc = 0;
    if (action == KEYS_ERASE)
        unlink(path);
    else if (access(path, F_OK) < 0 && (rc = fs_mkdirs(folder, 0700, e)) == 0)
        rc = fs_write_path(path, found, strlen(found), 0600, e);
    return rc < 0 ? rc : buf_printf(out, KEY_MARKER "%s", name);
}

static int apply_to_string(const char *store, enum key_action action, json_t *string, struct err *e)
{
    const char *rest = json_string_value(string), *end = rest + json_string_length(string);
    autobuf struct buf out = BUF_INIT(BUF_DEFAULT_MAX);
    regmatch_t match;
    while (regexec(action == KEYS_SHOW ? &markers : &keys, rest, 1, &match, 0) == 0) {
        autofree char *found = xstrndup(rest + match.rm_so, (size_t)(match.rm_eo - match.rm_so));
        int rc = buf_append(&out, rest, (size_t)match.rm_so);
        if (rc < 0 || (rc = replace(store, action, found, &out, e)) < 0)
            return rc;
        rest += match.rm_eo;
    }
    if (!out.len)
        return 0;
    int rc = buf_append(&out, rest, (size_t)(end - rest));
    json_string_setn(string, out.data, out.len);
    return rc;
}

int known_keys_apply(const char *store, enum key_action action, json_t *value, struct err *e)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, compile);
    if (json_is_string(value))
        return apply_to_string(store, action, value, e);
    int rc = 0;
    for (size_t i = 0; i < json_array_size(value) && rc >= 0; i++)
        rc = known_keys_apply(store, action, json_array_get(value, i), e);
    for (void *it = json_object_iter(value); it && rc >= 0; it = json_object_iter_next(value, it))
        rc = known_keys_apply(store, action, json_object_iter_value(it), e);
    return rc;
}
