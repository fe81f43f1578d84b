#include "history/repair.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "history/lineage_own.h"
#include "history/rebuild.h"
#include "history/survey.h"
#include "mirror/mirror.h"
#include "store/scrub.h"

struct repair {
    const struct repair_conf *conf;
    char *store_path;
    struct store *store;
    char *kept; /* NULL until something is replaced */
    int packs;
    bool rebuilds;
    json_t *recovered, *lost;
};

/* ---- what is replaced ---- */

static int make_kept_folder(struct repair *r, struct err *e)
{
    char now[SYS_TIME_MAX];
    if (!r->kept)
        r->kept = xasprintf("%s/replaced/%s", r->conf->data, sys_time_iso(sys.wall_us(), now));
    return fs_mkdirs(r->kept, 0700, e);
}

static int move_away(struct repair *r, const char *path, struct err *e)
{
    if (access(path, F_OK) < 0 && errno == ENOENT)
        return 0;
    int rc = make_kept_folder(r, e);
    const char *slash = strrchr(path, '/');
    autofree char *to = xasprintf("%s/%s", r->kept, slash ? slash + 1 : path);
    if (rc == 0 && rename(path, to) < 0)
        rc = err_errno(e, errno, "cannot move %s to %s", path, r->kept);
    return rc;
}

/* One line for each record that changes: its key, a tab, and its earlier value. */
static int keep_records(struct repair *r, const json_t *before, json_t *changes, struct err *e)
{
    autobuf struct buf lines = BUF_INIT(SIZE_MAX / 2);
    const char *key;
    json_t *text;
    json_object_foreach(changes, key, text)
    {
        const json_t *old = json_object_get(before, key);
        if (old && (buf_printf(&lines, "%s\t", key) < 0 ||
                    buf_append(&lines, json_string_value(old), json_string_length(old)) < 0 ||
                    buf_append(&lines, "\n", 1) < 0))
            return err_set(e, ERR_MEMORY, "cannot keep the replaced records");
    }
    if (!lines.len)
        return 0;
    int rc = make_kept_folder(r, e);
    autofree char *path = xasprintf("%s/records.tsv", r->kept);
    return rc < 0 ? rc : fs_write_path(path, lines.data, lines.len, 0600, e);
}

/* ---- files ---- */

static int mark_mismatched(const struct repair *r, struct err *e)
{
    struct identity id;
    int rc = identity_read(r->store_path, &id, e);
    id.mismatched = true;
    return rc < 0 ? rc : identity_write(r->store_path, &id, e);
}

static int repair_packs(struct repair *r, struct err *e)
{
    int64_t faults = scrub_check(r->store, &r->conf->check, e);
    if (faults <= 0)
        return (int)faults;
    int rc = make_kept_folder(r, e);
    if (rc == 0)
        rc = r->packs = scrub_replace_packs(r->store, r->kept, e);
    return rc < 0 ? rc : 0;
}

static int replace_database(struct repair *r, const struct records *salvaged, struct err *e)
{
    static const char *const suffixes[] = {"-wal", "-shm", ""};
    int rc = mark_mismatched(r, e);
    for (size_t i = 0; i < COUNTOF(suffixes) && rc == 0; i++) {
        autofree char *path = xasprintf("%s%s", records_path(r->conf->url), suffixes[i]);
        rc = move_away(r, path, e);
    }
    /* With its marker, the mirror would take the records that are lost for deleted ones. */
    json_object_del(salvaged->texts, "mirror");
    return rc < 0 || records_write(r->conf->url, salvaged->texts, e) < 0 ? e->code : 0;
}

/* Without the mirror, which needs a usable database, and would hide damaged local chunks. */
static int repair_files(struct repair *r, struct err *e)
{
    autofree char *format = xasprintf("%s/format", r->store_path);
    struct records records = {0};
    int rc = scrub_has_damaged_format(r->store_path) ? move_away(r, format, e) : 0;
    if (rc == 0)
        rc = store_open(r->store_path, &(struct store_options){0}, &r->store, e);
    if (rc == 0)
        rc = records_read(r->conf->url, &records, e);
    if (rc == 0)
        rc = repair_packs(r, e);
    if (rc == 0 && records.damage.code)
        rc = replace_database(r, &records, e);
    records_free(&records);
    store_close(STEAL(r->store));
    return rc;
}

/* ---- records ---- */

static void mark_lost(json_t *texts, const json_t *versions)
{
    json_foreach_item(version, versions) {
        const char *key = json_get_str(version, "key", "");
        autojson json_t *record = records_parse(texts, key);
        json_set_bool(record, "lost", true);
        autofree char *text = json_text(record);
        json_set_str(texts, key, text);
    }
}

static json_t *list_changes(json_t *before, json_t *after)
{
    json_t *changes = json_object(), *text;
    const char *key;
    json_object_foreach(after, key, text)
    {
        if (!json_equal(text, json_object_get(before, key)))
            json_object_set_nocheck(changes, key, text);
    }
    json_object_foreach(before, key, text)
    {
        if (!json_object_get(after, key))
            json_object_set_nocheck(changes, key, json_null());
    }
    return changes;
}

/* The identity is written last, because that yields the current revision. */
static int write_records(struct repair *r, json_t *before, json_t *after, struct err *e)
{
    autojson json_t *changes = list_changes(before, after);
    autojson json_t *known = records_parse(before, PAIRING_KEY);
    struct identity id = {0};
    if (!json_object_size(changes) && !r->rebuilds)
        return 0;
    int rc = keep_records(r, before, changes, e);
    if (rc == 0 && r->rebuilds)
        rc = mark_mismatched(r, e);
    snprintf(id.id, sizeof id.id, "%s", json_get_str(known, "id", ""));
    if (!*id.id)
        sys_uuid(id.id);
    json_object_set_new(changes, PAIRING_KEY, json_sprintf("{\"id\":\"%s\"}", id.id));
    int64_t revision = rc < 0 ? rc : records_write(r->conf->url, changes, e);
    id.revision = (uint64_t)revision;
    return revision < 0 ? (int)revision : identity_write(r->store_path, &id, e);
}

static int repair_records(struct repair *r, const struct records *records, struct err *e)
{
    const char *path = records_path(r->conf->url);
    autojson json_t *faults = survey_index(records), *texts = json_copy(records->texts);
    struct identity id;
    int rc = identity_read(r->store_path, &id, e);
    if (rc < 0)
        return rc;
    r->rebuilds =
        json_array_size(faults) || pairing_inspect(path, r->store, &id, records, NULL) < 0;
    if (r->rebuilds)
        rc = rebuild_records(r->store, texts, &r->recovered, e);
    if (rc == 0 && path) /* otherwise another node may have what is missing here */
        rc = survey_versions(r->store, texts, false, &r->lost, e);
    if (rc < 0)
        return rc;
    mark_lost(texts, r->lost);
    return write_records(r, records->texts, texts, e);
}

static int repair_index(struct repair *r, struct err *e)
{
    const struct repair_conf *c = r->conf;
    struct records records = {0};
    int rc = mirror_store_open(c->data, c->mirror, &(struct store_options){0}, &r->store, e);
    if (rc == 0 && mirror_is_unreachable(r->store))
        rc = err_set(e, ERR_UNAVAILABLE,
                     "cannot check the versions without the mirror; try again when it is back");
    if (rc == 0)
        rc = records_read(c->url, &records, e);
    if (rc == 0)
        rc = repair_records(r, &records, e);
    records_free(&records);
    store_close(STEAL(r->store));
    return rc;
}

/* A daemon that could not open the store still uses the database. Returns a descriptor. */
static int lock_out_daemon(const char *data, struct err *e)
{
    autofree char *run = xasprintf("%s/run", data), *path = xasprintf("%s/reitosd.lock", run);
    int rc = fs_mkdirs(run, 0700, e);
    if (rc < 0)
        return rc;
    autofd int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) == 0)
        return STEAL_FD(fd);
    return errno == EWOULDBLOCK
               ? err_set(e, ERR_BUSY, "a server uses %s; stop it, and then repair the folder", data)
               : err_errno(e, errno, "%s", path);
}

int repair_run(const struct repair_conf *c, json_t **ret, struct err *e)
{
    autofree char *store_path = xasprintf("%s/store", c->data);
    struct repair r = {.conf = c, .store_path = store_path};
    const char *database = records_path(c->url);
    if (access(store_path, F_OK) < 0 && (!database || access(database, F_OK) < 0))
        return err_set(e, ERR_NOT_FOUND, "%s: no saved versions found; check --data", c->data);
    autofd int lock = lock_out_daemon(c->data, e);
    int rc = lock < 0 ? lock : repair_files(&r, e);
    if (rc == 0)
        rc = repair_index(&r, e);
    if (rc == 0)
        *ret = json_pack("{s:i,s:b,s:o,s:o,s:o?}", "packs", r.packs, "index", r.rebuilds,
                         "recovered", r.recovered ? STEAL(r.recovered) : json_array(), "lost",
                         r.lost ? STEAL(r.lost) : json_array(), "kept", json_string(r.kept));
    json_decref(r.recovered);
    json_decref(r.lost);
    free(r.kept);
    return rc;
}
