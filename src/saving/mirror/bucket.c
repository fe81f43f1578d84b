#include "mirror/bucket.h"

#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "base/log.h"
#include "base/sys.h"
#include "mirror/bucket_claims.h"
#include "mirror/bucket_reader.h"
#include "s3/objects.h"
#include "s3/upload.h"

#define UPLOADS_US ((int64_t)10 * 60 * 1000000) /* between listings of unfinished uploads */
#define UNKNOWN_COLLECTOR "000000000000"
#define INDEX_MAX (MPACK_ENTRIES_MAX * INDEX_ENTRY)

static const char no_conditions[] =
    "This S3 server ignores conditional writes, so it cannot fence a second writer. Use the mirror "
    "from one machine at a time.";

struct bucket {
    struct storage storage;
    char *name, *prefix;
    struct s3 *client; /* the reader's */
    struct reader *reader;
    bool is_probed, has_conditions;
    /* As of the last listing, with this process's later changes. */
    json_t *sizes;      /* name -> bytes */
    json_t *claimed;    /* pack -> whether it is in the trash */
    json_t *uploads;    /* name of the temporary file -> [[name of the object, upload ID]] */
    int64_t uploads_us; /* when those were listed; 0: list them next time */
    bool has_reported_uploads;
    struct s3_upload *upload;
    uint64_t upload_bytes;
};

static struct bucket *bucket_of(struct storage *s)
{
    return (struct bucket *)s;
}

static char *key_of(const struct bucket *b, const char *name)
{
    return xasprintf("%s%s", b->prefix, name);
}

/* ---- listing ---- */

struct scan {
    json_t *sizes, *claimed;
};

/* A trash name can only come from a folder that was copied here. */
static bool is_stored_name(const char *name)
{
    struct file f;
    const char *suffix = strrchr(name, '.');
    if (file_parse(name, &f))
        return f.kind != FILE_TRASH;
    return suffix && !strcmp(suffix, MARK_SUFFIX);
}

static int on_object(void *arg, const struct s3_item *item, struct err *e)
{
    struct scan *scan = arg;
    struct file f;
    if (json_object_size(scan->sizes) + json_object_size(scan->claimed) >= FOLDER_FILES_MAX)
        return err_set(e, ERR_PROTOCOL, "the mirror has too many objects");
    if (claim_parse(item->name, &f))
        json_set_bool(scan->claimed, f.name, !claim_is_kept(item->bytes));
    else if (is_stored_name(item->name))
        json_set_int(scan->sizes, item->name, (json_int_t)item->bytes);
    return 0;
}

static int on_upload(void *arg, const struct s3_item *item, struct err *e)
{
    json_t *uploads = arg;
    struct file f;
    (void)e;
    if (!file_parse(item->name, &f) || json_object_size(uploads) >= FOLDER_FILES_MAX)
        return 0;
    struct file temporary = file_of(FILE_TEMPORARY, f.stamp, f.writer);
    if (!json_object_get(uploads, temporary.name))
        json_object_set_new(uploads, temporary.name, json_array());
    json_array_append_new(json_object_get(uploads, temporary.name),
                          json_pack("[s,s]", item->name, item->upload_id));
    return 0;
}

/* Many policies allow no such listing, and the mirror works without it. */
static void update_uploads(struct bucket *b)
{
    struct err why;
    if (!b->is_probed || (b->uploads_us && sys.mono_us() - b->uploads_us < UPLOADS_US))
        return;
    json_object_clear(b->uploads);
    int rc = s3_list_uploads(b->client, b->prefix, on_upload, b->uploads, &why);
    if (rc == ERR_TIMEOUT || rc == ERR_GONE)
        return;
    b->uploads_us = sys.mono_us();
    if (rc < 0 && !b->has_reported_uploads)
        log_warn("cannot list unfinished uploads; add a lifecycle rule that aborts them", "reason",
                 why.msg, NULL);
    b->has_reported_uploads |= rc < 0;
}

static bool is_in_trash(const struct bucket *b, const char *pack)
{
    return json_is_true(json_object_get(b->claimed, pack));
}

static bool fill_listing(const struct bucket *b, struct listing *l)
{
    const char *name;
    json_t *value;
    bool fits = true;
    json_object_foreach(b->sizes, name, value)
    {
        if (!is_in_trash(b, name))
            fits &= listing_add(l, name);
    }
    json_object_foreach(b->claimed, name, value)
    {
        struct file pack;
        if (file_parse(name, &pack) && (json_is_true(value) || !json_object_get(b->sizes, name)))
            fits &= listing_add(l, file_trashed(&pack, UNKNOWN_COLLECTOR).name);
    }
    json_object_foreach(b->uploads, name, value)
    {
        if (!json_object_get(b->sizes, name))
            fits &= listing_add(l, name);
    }
    return fits;
}

static int list(struct storage *s, struct listing *ret, struct err *e)
{
    struct bucket *b = bucket_of(s);
    autojson json_t *sizes = json_object(), *claimed = json_object();
    autolisting struct listing l = {0};
    reader_trim(b->reader);
    int rc = s3_list(b->client, b->prefix, on_object, &(struct scan){sizes, claimed}, e);
    if (rc < 0)
        return rc;
    json_decref(b->sizes);
    json_decref(b->claimed);
    b->sizes = STEAL(sizes);
    b->claimed = STEAL(claimed);
    update_uploads(b);
    if (!fill_listing(b, &l))
        return err_set(e, ERR_PROTOCOL, "the mirror has too many objects");
    listing_finish(&l, ret);
    return 0;
}

static int64_t size(struct storage *s, const char *name, struct err *e)
{
    int64_t bytes = json_get_int(bucket_of(s)->sizes, name, -1);
    return bytes < 0 ? err_set(e, ERR_NOT_FOUND, "%s/%s does not exist", s->name, name) : bytes;
}

/* ---- writing ---- */

/* The object is a temporary file, so it is collected if this process dies. */
static int probe(struct bucket *b, struct err *e)
{
    char writer[WRITER_LEN + 1];
    if (b->is_probed)
        return 0;
    sys_random_hex(writer, WRITER_LEN / 2);
    autofree char *key = key_of(b, file_of(FILE_TEMPORARY, sys.wall_us(), writer).name);
    int rc = s3_probe_conditions(b->client, key, e);
    if (rc < 0)
        return rc;
    b->is_probed = true;
    b->has_conditions = rc == 1;
    if (!b->has_conditions) {
        b->storage.warning = no_conditions;
        log_warn("the mirror is not safe for two writers", "detail", no_conditions, NULL);
    }
    return 0;
}

static int create(struct storage *s, const struct file *f, struct err *e)
{
    struct bucket *b = bucket_of(s);
    autofree char *key = key_of(b, f->name);
    assert(!b->upload);
    int rc = probe(b, e);
    if (rc < 0)
        return rc;
    b->upload = s3_upload_new(b->client, key, b->has_conditions);
    b->upload_bytes = 0;
    return 0;
}

static int append(struct storage *s, struct slice bytes, struct err *e)
{
    struct bucket *b = bucket_of(s);
    b->upload_bytes += bytes.len;
    return s3_upload_write(b->upload, bytes, e);
}

static int finish(struct storage *s, const struct file *f, int rc, struct err *e)
{
    struct bucket *b = bucket_of(s);
    rc = s3_upload_finish(STEAL(b->upload), rc, e);
    if (rc == 0)
        json_set_int(b->sizes, f->name, (json_int_t)b->upload_bytes);
    else
        b->uploads_us = 0;
    if (rc == ERR_EXISTS || rc == ERR_NOT_FOUND)
        return err_set(e, ERR_CONFLICT, "another writer has taken a name or aborted an upload");
    return rc;
}

static int create_mark(struct storage *s, const char *name)
{
    autofree char *key = key_of(bucket_of(s), name);
    return s3_put(bucket_of(s)->client, key, (struct slice){0}, NULL, NULL);
}

/* ---- the trash ---- */

/* A bucket that is too full for the probe counts as one without conditions. */
static int prepare_claims(struct bucket *b, struct claims *ret, struct err *e)
{
    int rc = probe(b, e);
    *ret = (struct claims){b->client, b->prefix, b->has_conditions, b->storage.has_other_writers};
    return rc == ERR_FULL ? 0 : rc;
}

static int trash(struct storage *s, const struct file *f, const struct file *to, struct err *e)
{
    struct claims claims;
    (void)f;
    int rc = prepare_claims(bucket_of(s), &claims, e);
    return rc < 0 ? rc : claim_trash(&claims, to, e);
}

static int restore(struct storage *s, const char *pack, struct err *e)
{
    struct bucket *b = bucket_of(s);
    struct claims claims;
    struct file f;
    int64_t bytes = size(s, pack, e);
    if (bytes < 0 || !is_in_trash(b, pack) || !file_parse(pack, &f))
        return bytes < 0 ? (int)bytes : 0;
    int rc = prepare_claims(b, &claims, e);
    if (rc == 0)
        rc = claim_restore(&claims, &f, e);
    if (rc == 0)
        json_set_bool(b->claimed, pack, false);
    /* A process that cannot write may still read it. */
    return rc == ERR_DENIED || rc == ERR_FULL ? 0 : rc;
}

static int abort_uploads(struct bucket *b, const char *name, struct err *e)
{
    json_foreach_item(upload, json_object_get(b->uploads, name)) {
        autofree char *key = key_of(b, json_string_value(json_array_get(upload, 0)));
        int rc = s3_delete(b->client, key, json_string_value(json_array_get(upload, 1)), e);
        if (rc < 0 && rc != ERR_DENIED) /* aborting is a permission of its own */
            return rc;
    }
    json_object_del(b->uploads, name);
    return 0;
}

static int remove_file(struct storage *s, const char *name, struct err *e)
{
    struct bucket *b = bucket_of(s);
    struct claims claims;
    struct file f;
    if (file_parse(name, &f) && f.kind == FILE_TRASH) {
        int rc = prepare_claims(b, &claims, e);
        return rc < 0 ? rc : claim_remove(&claims, &f, e);
    }
    autofree char *key = key_of(b, name);
    int rc = abort_uploads(b, name, e);
    return rc < 0 ? rc : s3_delete(b->client, key, NULL, e);
}

/* ---- reading ---- */

static int read_file(struct storage *s, const char *name, struct buf *out, struct err *e)
{
    struct bucket *b = bucket_of(s);
    autofree char *key = key_of(b, name);
    autoresponse struct httpc_response r = s3_response(out->max);
    int64_t bytes = size(s, name, e);
    if (bytes < 0)
        return (int)bytes;
    if ((uint64_t)bytes > out->max)
        return err_set(e, ERR_TOO_LARGE, "%s/%s is too large", s->name, name);
    int rc = s3_get(b->client, key, &r, e);
    if (rc < 0)
        return rc;
    if (r.body.len != (uint64_t)bytes) /* it must not be taken for a damaged file */
        return err_set(e, ERR_CONFLICT, "%s/%s differs from its listing", s->name, name);
    buf_free(out);
    *out = r.body;
    buf_init(&r.body, 0);
    return 0;
}

struct object {
    struct s3 *client;
    const char *key;
};

static int read_exactly(void *arg, void *out, size_t len, uint64_t offset, struct err *e)
{
    const struct object *object = arg;
    autoresponse struct httpc_response r = s3_response(INDEX_MAX);
    int rc = s3_get_range(object->client, object->key, offset, len, &r, e);
    if (rc < 0)
        return rc;
    if (r.body.len != len)
        return err_set(e, ERR_CONFLICT, "%s is shorter than its listing says", object->key);
    memcpy(out, r.body.data, len);
    return 0;
}

static int read_index(struct storage *s, const char *pack, struct mpack *ret, struct err *e)
{
    autofree char *key = key_of(bucket_of(s), pack);
    int rc = restore(s, pack, e);
    if (rc < 0)
        return rc;
    struct object object = {bucket_of(s)->client, key};
    return mpack_read_with(read_exactly, &object, (uint64_t)size(s, pack, NULL), ret, e);
}

static int read_chunk(struct storage *s, const char *pack, uint64_t pack_bytes,
                      const struct entry *n, struct buf *out, struct err *e)
{
    autofree char *key = key_of(bucket_of(s), pack);
    return reader_read(bucket_of(s)->reader, key, pack_bytes, n, out, e);
}

/* ---- the rest ---- */

static struct space measure(struct storage *s, uint64_t used)
{
    (void)s;
    return (struct space){.free = SPACE_UNLIMITED, .used = used};
}

static bool may_upload_late(struct storage *s)
{
    (void)s;
    return false;
}

static int64_t progress_us(struct storage *s)
{
    return s3_progress_us(bucket_of(s)->client);
}

static void cancel(struct storage *s)
{
    s3_cancel(bucket_of(s)->client);
}

static void close_bucket(struct storage *s)
{
    struct bucket *b = bucket_of(s);
    reader_close(b->reader);
    json_decref(b->sizes);
    json_decref(b->claimed);
    json_decref(b->uploads);
    free(b->name);
    free(b->prefix);
    free(b);
}

int bucket_open(const char *url, struct storage **ret, struct err *e)
{
    static const struct storage_ops ops = {
        .list = list,
        .size = size,
        .read_file = read_file,
        .read_index = read_index,
        .create = create,
        .append = append,
        .finish = finish,
        .create_mark = create_mark,
        .trash = trash,
        .restore = restore,
        .remove = remove_file,
        .measure = measure,
        .may_upload_late = may_upload_late,
        .read_chunk = read_chunk,
        .progress_us = progress_us,
        .cancel = cancel,
        .close = close_bucket,
    };
    autofree char *normal = NULL;
    int rc = bucket_url_normalize(url, &normal, e);
    if (rc < 0)
        return rc;
    struct bucket *b = xcalloc(1, sizeof *b);
    b->name = xasprintf("%s/mirror", normal);
    const char *start = b->name + strlen(BUCKET_SCHEME), *slash = strchr(start, '/');
    autofree char *bucket = xstrndup(start, (size_t)(slash - start));
    b->prefix = xasprintf("%s/", slash + 1);
    b->client = s3_new(bucket);
    b->reader = reader_new(b->client);
    b->sizes = json_object();
    b->claimed = json_object();
    b->uploads = json_object();
    b->storage.ops = &ops;
    b->storage.name = b->name;
    b->storage.stall = "the S3 server does not respond";
    *ret = &b->storage;
    return 0;
}
