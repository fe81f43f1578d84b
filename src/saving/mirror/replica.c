#include "mirror/replica.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/private_shim.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "mirror/settings.h"

#define MARKER_KEY "mirror"
#define ENDED_MAX 64

void replica_free(struct replica *r)
{
    meta_file_close(r->meta);
    json_decref(r->state);
    json_decref(r->revisions);
    *r = (struct replica){.source = r->source};
}

bool replica_includes(const char *key)
{
    /* Positions in local journals, file hashes that this server has told its clients, its workers,
     * and the identity of its store. */
    return !text_starts_with(key, "merge/") && !text_starts_with(key, "pin/") &&
           !text_starts_with(key, "node/") && strcmp(key, MARKER_KEY) != 0 &&
           strcmp(key, "identity") != 0;
}

static void add_kernels(json_t *kernels, const char *runtime)
{
    autofree char *path = xasprintf("%s/kernels", runtime);
    DIR *dir = opendir(path);
    const struct dirent *entry;
    while (dir && (entry = readdir(dir)))
        if (entry->d_name[0] != '.')
            json_set_bool(kernels, entry->d_name, true);
    if (dir)
        closedir(dir);
}

json_t *replica_kernels(const struct replica *r)
{
    json_t *kernels = json_object();
    autojson json_t *jobs = private_shim_list(r->source->data);
    add_kernels(kernels, r->source->data);
    json_foreach_item(job, jobs)
        add_kernels(kernels, json_string_value(job));
    return kernels;
}

/* Trying its lock instead could make a shim that is starting give up. */
bool replica_has_shim(const struct replica *r)
{
    autojson json_t *jobs = private_shim_list(r->source->data);
    if (json_array_size(jobs))
        return true;
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    autofree char *run = xasprintf("%s/run", r->source->data);
    autofd int dir = open(run, O_PATH | O_DIRECTORY | O_CLOEXEC);
    autofd int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    snprintf(address.sun_path, sizeof address.sun_path, "/proc/self/fd/%d/shim.sock", dir);
    return fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address) == 0 ||
           (errno != ECONNREFUSED && errno != ENOENT);
}

/* ---- opening ---- */

static char *state_path(const struct replica *r)
{
    return xasprintf("%s/mirror.state", r->source->data);
}

static json_t *read_state(const struct replica *r)
{
    autofree char *path = state_path(r);
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    json_t *state = NULL;
    if (fs_read_path(path, MANIFEST_MAX, &text, NULL) < 0 ||
        manifest_parse(buf_str(&text), text.len, &state, NULL) < 0)
        return NULL;
    return state;
}

/* We hold the store's lock, so the writer that held it before has stopped. */
static void succeed_writer(struct replica *r)
{
    const char *previous = json_get_str(r->state, "writer", r->source->writer);
    if (!json_is_object(json_object_get(r->state, "ended")))
        json_object_set_new(r->state, "ended", json_object());
    json_t *ended = json_object_get(r->state, "ended");
    if (strcmp(previous, r->source->writer) != 0)
        json_set_int(ended, previous, source_stamp(r->source));
    while (json_object_size(ended) > ENDED_MAX)
        json_object_del(ended, json_object_iter_key(json_object_iter(ended)));
    json_set_str(r->state, "writer", r->source->writer);
}

static void on_marker(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)rc;
    *(bool *)arg = n > 0 && !strcmp(kv[0].key, MARKER_KEY);
}

/* A meta.db that is new, or older than the state, would look as if records had been deleted. The
 * marker detects the first, and the revision that writing it yields the second. */
static int open_meta(struct replica *r, struct err *e)
{
    autofree char *path = xasprintf("%s/meta.db", r->source->data);
    bool marked = false;
    if (r->state && access(path, F_OK) < 0) /* its owner is about to put a copy there */
        return err_set(e, ERR_UNAVAILABLE, "%s was removed", path);
    int rc = meta_file_open(path, &r->meta, e);
    if (rc == 0)
        rc = meta_file_list(r->meta, MARKER_KEY, on_marker, &marked, e);
    struct meta_change marker = {MARKER_KEY, "{}", 2, META_ANY};
    int64_t revision = rc < 0 ? rc : meta_file_txn(r->meta, &marker, 1, e);
    if (revision < 0) {
        meta_file_close(STEAL(r->meta));
        return (int)revision;
    }
    if (!r->state)
        r->state = read_state(r);
    if (!r->state || !marked || revision <= json_get_int(r->state, "revision", 0)) {
        /* Our stamps in the mirror would claim that we have seen what is now lost. */
        bool published = manifest_seen(r->state, r->source->writer) > 0;
        json_decref(r->state);
        r->state = manifest_new();
        if (published)
            source_new_writer(r->source);
        autofree char *stale = state_path(r);
        unlink(stale);
    }
    succeed_writer(r);
    r->generation = -1;
    return 0;
}

/* ---- local changes ---- */

static bool has_value(const json_t *record, const void *value, size_t len)
{
    return record && mrecord_len(record) == len && !memcmp(mrecord_value(record), value, len);
}

static bool drops_root(const json_t *before, const json_t *after)
{
    struct chunk_id a, b;
    return before != after && mrecord_root(before, &a) &&
           !(mrecord_root(after, &b) && chunk_id_equal(&a, &b));
}

static void note_removals(struct replica *r, const json_t *records)
{
    const char *key;
    json_t *before;
    json_object_foreach(json_object_get(r->state, "records"), key, before)
    {
        const json_t *after = json_object_get(records, key);
        r->changed |= !after;
        r->made_garbage |= drops_root(before, after);
    }
}

static void on_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct replica *r = arg;
    const json_t *before = json_object_get(r->state, "records");
    json_t *records = json_object();
    int64_t stamp = source_stamp(r->source), revision = json_get_int(r->state, "revision", 0);
    (void)rc;
    json_decref(r->revisions);
    r->revisions = json_object();
    for (size_t i = 0; i < n; i++) {
        if (!replica_includes(kv[i].key))
            continue;
        json_t *record = json_object_get(before, kv[i].key);
        if (has_value(record, kv[i].value, kv[i].len)) {
            json_object_set(records, kv[i].key, record);
        } else if (json_object_set_new(
                       records, kv[i].key,
                       mrecord_new(r->source->writer, stamp, kv[i].value, kv[i].len)) == 0) {
            r->changed = true; /* only a record that is not UTF-8 is left out */
        }
        json_set_int(r->revisions, kv[i].key, (json_int_t)kv[i].revision);
        if ((int64_t)kv[i].revision > revision)
            revision = (int64_t)kv[i].revision;
    }
    note_removals(r, records);
    if (r->changed)
        manifest_see(r->state, r->source->writer, stamp);
    json_object_set_new(r->state, "records", records);
    json_set_int(r->state, "revision", revision);
}

int replica_update(struct replica *r, struct err *e)
{
    int rc = r->meta ? 0 : open_meta(r, e);
    int64_t generation = rc < 0 ? rc : meta_file_generation(r->meta, e);
    if (generation == ERR_GONE) {
        meta_file_close(STEAL(r->meta));
        return ERR_CONFLICT;
    }
    if (generation < 0)
        return (int)generation;
    r->changed |= settings_update(r->source->data, r->state);
    if (generation == r->generation)
        return 0;
    rc = meta_file_list(r->meta, "", on_records, r, e);
    r->generation = rc < 0 ? -1 : generation;
    return rc;
}

/* ---- other writers' changes ---- */

static struct meta_change change_of(const struct replica *r, const char *key, const json_t *record)
{
    return (struct meta_change){key, mrecord_value(record), mrecord_len(record),
                                (uint64_t)json_get_int(r->revisions, key, 0)};
}

static int write_records(struct replica *r, json_t *records, struct err *e)
{
    json_t *before = json_object_get(r->state, "records"), *record;
    const char *key;
    size_t n = 0;
    autofree struct meta_change *changes =
        xcalloc(json_object_size(before) + json_object_size(records) + 1, sizeof *changes);
    json_object_foreach(records, key, record)
    {
        if (replica_includes(key) &&
            !has_value(json_object_get(before, key), mrecord_value(record), mrecord_len(record)))
            changes[n++] = change_of(r, key, record);
    }
    json_object_foreach(before, key, record)
    {
        if (!json_object_get(records, key))
            changes[n++] = change_of(r, key, NULL);
    }
    int64_t rc = n ? meta_file_txn(r->meta, changes, n, e) : 0;
    r->generation = -1; /* a connection's own commits do not change it */
    r->changed |= n > 0;
    return rc < 0 ? (int)rc : 0;
}

bool replica_has_versions(const struct replica *r)
{
    const char *key;
    json_t *record;
    json_object_foreach(json_object_get(r->state, "records"), key, record)
    {
        if (text_starts_with(key, "version/"))
            return true;
    }
    return false;
}

int replica_apply(struct replica *r, json_t *merged, const json_t *theirs, struct err *e)
{
    json_t *records = json_object_get(merged, "records");
    int rc = settings_adopt(r->source->data, merged, theirs, !replica_has_versions(r), e);
    if (rc == 0)
        rc = write_records(r, records, e);
    if (rc < 0)
        return rc;
    note_removals(r, records);
    const char *writer = r->source->writer;
    r->changed |= manifest_seen(merged, writer) > manifest_seen(r->state, writer);
    json_decref(r->state);
    r->state = json_incref(merged);
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    return replica_save(r, &text, e);
}

int replica_save(struct replica *r, struct buf *text, struct err *e)
{
    autofree char *path = state_path(r);
    int rc = manifest_write(r->state, text, e);
    return rc < 0 ? rc : fs_write_path(path, text->data, text->len, 0600, e);
}

bool replica_exists(const char *data)
{
    autofree char *path = xasprintf("%s/mirror.state", data);
    return access(path, F_OK) == 0;
}
