#include "history/records.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "history/lineage_own.h"
#include "meta/salvage.h"

#define CHANGES_MAX 8000 /* of one transaction; etcd allows 10,000 */

struct request {
    struct records *records; /* NULL for a write */
    uint64_t revision;
    bool is_done;
    int rc;
};

static void on_answer(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct request *q = arg;
    q->is_done = true;
    q->rc = rc;
    for (size_t i = 0; i < n; i++) {
        if (kv[i].revision > q->revision)
            q->revision = kv[i].revision;
        if (q->records)
            json_object_set_new_nocheck(q->records->texts, kv[i].key,
                                        json_stringn_nocheck(kv[i].value, kv[i].len));
    }
}

/* Reads all records, or writes if there are changes. The drivers have deadlines. */
static int run(const char *url, const struct meta_change *changes, size_t n, struct request *q,
               struct err *e)
{
    struct meta *m = NULL;
    uv_loop_t loop;
    uv_loop_init(&loop);
    int rc = meta_open(&loop, url, &m, e);
    if (rc >= 0) {
        q->is_done = false;
        if (n)
            meta_txn(m, changes, n, on_answer, q);
        else
            meta_get(m, "", 1, on_answer, q);
        while (!q->is_done)
            uv_run(&loop, UV_RUN_ONCE);
        rc = q->rc ? meta_failed(q->rc, e) : 0;
        meta_close(m);
    }
    loop_fini(&loop);
    return rc;
}

const char *records_path(const char *url)
{
    return text_starts_with(url, "sqlite:") ? url + strlen("sqlite:") : NULL;
}

int records_read(const char *url, struct records *ret, struct err *e)
{
    *ret = (struct records){.texts = json_object(), .revision = UINT64_MAX};
    struct request q = {.records = ret};
    struct err why = {0};
    const char *path = records_path(url);
    int rc = path ? meta_salvage(path, on_answer, &q, &ret->revision, &why)
                  : run(url, NULL, 0, &q, &why);
    if (path && rc == ERR_PARSE)
        ret->damage = why;
    return rc < 0 && !ret->damage.code ? err_set(e, rc, "%s", why.msg) : 0;
}

void records_free(struct records *r)
{
    json_decref(STEAL(r->texts));
}

json_t *records_parse(const json_t *texts, const char *key)
{
    const json_t *text = json_object_get(texts, key);
    autojson json_t *value = NULL;
    if (!json_is_string(text) ||
        json_parse(json_string_value(text), json_string_length(text), &value, NULL) < 0)
        return NULL;
    return json_is_object(value) ? STEAL(value) : NULL;
}

static bool is_below(const char *key, const char *prefix)
{
    return text_starts_with(key, prefix);
}

bool records_is_malformed(const json_t *texts, const char *key)
{
    autojson json_t *value = records_parse(texts, key);
    struct chunk_id chunk;
    if (is_below(key, "version/"))
        return !strchr(key + strlen("version/"), '/') ||
               chunk_id_parse(json_get_str(value, "chunk", ""), &chunk) < 0;
    if (is_below(key, "lineage/"))
        return !json_is_object(json_object_get(value, "branches")) ||
               !json_is_object(json_object_get(value, "tags"));
    if (is_below(key, "file/"))
        return !json_object_get(value, "path");
    return !value &&
           (is_below(key, "kernel/") || is_below(key, "notebook/") || !strcmp(key, "files"));
}

int64_t records_write(const char *url, json_t *changes, struct err *e)
{
    autofree struct meta_change *list = xcalloc(json_object_size(changes) + 1, sizeof *list);
    struct request q = {0};
    size_t n = 0;
    const char *key;
    json_t *text;
    json_object_foreach(changes, key, text)
    {
        list[n++] =
            (struct meta_change){key, json_string_value(text), json_string_length(text), META_ANY};
    }
    int rc = 0;
    for (size_t i = 0; i < n && rc == 0; i += CHANGES_MAX)
        rc = run(url, list + i, n - i < CHANGES_MAX ? n - i : CHANGES_MAX, &q, e);
    return rc < 0 ? rc : (int64_t)q.revision;
}
