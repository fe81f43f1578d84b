#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "history/retention.h"

#define SECOND ((int64_t)1000000)
#define HOUR (3600 * SECOND)
#define DAY (24 * HOUR)
#define NOW (20000 * DAY + 12 * HOUR)

struct plan {
    struct version_ref *v;
    unsigned char *pinned, *drop;
    size_t n, gone;
};

/* `n` versions, one each `step`, the last one `age` ago. */
static struct plan make(size_t n, int64_t step, int64_t age)
{
    struct plan p = {
        .v = xcalloc(n, sizeof *p.v), .pinned = xcalloc(n, 1), .drop = xcalloc(n, 1), .n = n};
    for (size_t i = 0; i < n; i++) {
        p.v[i].number = i + 1;
        p.v[i].time_us = NOW - age - (int64_t)(n - 1 - i) * step;
    }
    return p;
}

static void done(struct plan *p)
{
    free(p->v);
    free(p->pinned);
    free(p->drop);
}

static void run(struct plan *p)
{
    p->gone = retention_plan(p->v, p->n, p->pinned, NOW, p->drop);
}

static void test_recent_stay(void **state)
{
    (void)state;
    struct plan p = make(5000, DAY / 5001, 0);
    run(&p);
    assert_int_equal(p.gone, 0);
    done(&p);
}

static void test_newest_stay(void **state)
{
    (void)state;
    struct plan p = make(RETENTION_NEWEST, SECOND, 400 * DAY);
    run(&p);
    assert_int_equal(p.gone, 0);
    done(&p);
}

/* Beyond the newest: one an hour for a week, the last one of it; then one a day. */
static void test_thinned(void **state)
{
    (void)state;
    const int64_t step = 10 * 60 * SECOND;
    size_t days = 20, n = days * 144;
    struct plan p = make(n, step, DAY);
    run(&p);
    size_t hours = 0, per_day = 0;
    for (size_t i = 0; i < n - RETENTION_NEWEST; i++) {
        int64_t age = NOW - p.v[i].time_us;
        size_t *count = age < 7 * DAY ? &hours : &per_day;
        *count += !p.drop[i];
        if (!p.drop[i] && age < 7 * DAY - HOUR) /* nothing of its hour comes after it */
            assert_true(p.v[i].time_us / HOUR != p.v[i + 1].time_us / HOUR ||
                        i + 1 >= n - RETENTION_NEWEST);
    }
    assert_in_range(hours, 5 * 24, 6 * 24 + 2);
    assert_in_range(per_day, days - 8, days - 5);
    assert_int_equal(p.gone + hours + per_day + RETENTION_NEWEST, n);
    done(&p);
}

static void test_pinned_stay(void **state)
{
    (void)state;
    struct plan p = make(1000, SECOND, 400 * DAY);
    for (size_t i = 0; i < p.n; i += 10)
        p.pinned[i] = 1;
    run(&p);
    for (size_t i = 0; i < p.n; i += 10)
        assert_false(p.drop[i]);
    assert_true(p.drop[1]);
    done(&p);
}

/* Thinning again what was thinned changes nothing. */
static void test_stable(void **state)
{
    (void)state;
    struct plan p = make(3000, HOUR / 7, 2 * DAY);
    run(&p);
    size_t kept = 0;
    for (size_t i = 0; i < p.n; i++)
        if (!p.drop[i])
            p.v[kept++] = p.v[i];
    assert_true(p.gone > 1000);
    p.n = kept;
    run(&p);
    assert_true(p.gone <= RETENTION_NEWEST); /* which are others now */
    done(&p);
}

static void on_first(void *arg, const struct err *e, const json_t *result)
{
    (void)result;
    assert_null(e);
    *(int *)arg += 1;
}

static void on_second(void *arg, const struct err *e, const json_t *result)
{
    (void)arg, (void)result;
    assert_int_equal(e->code, ERR_BUSY);
}

struct place { /* a data folder */
    char dir[32];
    uv_loop_t loop;
    struct meta *m;
    struct store *s;
    struct lineages *ls;
};

static void place_open(struct place *p)
{
    strcpy(p->dir, "/tmp/test_retention.XXXXXX");
    assert_non_null(mkdtemp(p->dir));
    autofree char *url = xasprintf("sqlite:%s/meta.db", p->dir);
    autofree char *path = xasprintf("%s/store", p->dir);
    uv_loop_init(&p->loop);
    assert_int_equal(meta_open(&p->loop, url, &p->m, NULL), 0);
    assert_int_equal(store_open(path, &(struct store_options){0}, &p->s, NULL), 0);
    p->ls = lineages_new(p->m);
}

static void place_close(struct place *p)
{
    struct fs_root tmp;
    meta_close(p->m);
    lineages_free(p->ls);
    store_close(p->s);
    assert_int_equal(loop_fini(&p->loop), 0);
    assert_int_equal(fs_root_open("/tmp", &tmp, NULL), 0);
    assert_int_equal(fs_remove_tree(&tmp, p->dir + 5, NULL), 0);
    fs_root_close(&tmp);
}

static void thin(struct place *p)
{
    int done = 0;
    struct retention_conf c = {.loop = &p->loop, .store = p->s, .lineages = p->ls, .data = p->dir};
    retention_run(&c, on_first, &done);
    while (!retention_idle())
        uv_run(&p->loop, UV_RUN_ONCE);
    assert_int_equal(done, 1);
}

/* One that is refused does not make the one that runs look as if it had ended. */
static void test_one_at_a_time(void **state)
{
    struct place p;
    int done = 0;
    (void)state;
    place_open(&p);
    struct retention_conf c = {.loop = &p.loop, .store = p.s, .lineages = p.ls};
    retention_run(&c, on_first, &done);
    retention_run(&c, on_second, NULL);
    while (!retention_idle())
        uv_run(&p.loop, UV_RUN_ONCE);
    assert_int_equal(done, 1);
    place_close(&p);
}

static void on_put(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)arg, (void)kv, (void)n;
    assert_int_equal(rc, 0);
}

static void put(struct place *p, const char *key, const char *text)
{
    meta_put(p->m, key, text, strlen(text), 0, on_put, NULL);
}

static void on_count(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)kv;
    assert_int_equal(rc, 0);
    *(int *)arg = (int)n;
}

static int count(struct place *p, const char *prefix)
{
    int n = -1;
    meta_get(p->m, prefix, 1, on_count, &n);
    while (n < 0)
        uv_run(&p->loop, UV_RUN_ONCE);
    return n;
}

static int lives(void *arg, const char *kernel)
{
    (void)arg;
    return !strcmp(kernel, "lives");
}

/* A notebook that was deleted long ago: of its versions nothing is left, unless a kernel is there.
 */
static void test_deleted(void **state)
{
    static const struct lineages_ops ops = {.lives = lives};
    struct place p;
    struct chunk_id id = {{1}};
    char chunk[CHUNK_ID_TEXT];
    int64_t now = sys.wall_us(), old = now - RETENTION_DELETED_US - 1000000;
    (void)state;
    place_open(&p);
    lineages_watch(p.ls, &ops, NULL);
    autofree char *gone = xasprintf(
        "{\"next\":9,\"branches\":{\"a\":2},\"tags\":{},\"deleted\":%lld}", (long long)old);
    autofree char *new =
        xasprintf("{\"next\":9,\"branches\":{},\"tags\":{},\"deleted\":%lld}", (long long)now);
    autofree char *version = xasprintf("{\"chunk\":\"%s\",\"parent\":0,\"time\":%lld}",
                                       chunk_id_text(&id, chunk), (long long)old);
    put(&p, "lineage/old", gone);
    put(&p, "lineage/new", new);
    put(&p, "lineage/used", gone);
    put(&p, "kernel/lives", "{\"lineage\":\"used\",\"head\":1}");
    put(&p, "kernel/ended", "{\"lineage\":\"old\",\"head\":1}");
    for (int i = 1; i <= 600; i++) {
        autofree char *key = xasprintf("version/old/%010d", i);
        put(&p, key, version);
    }
    put(&p, "version/new/0000000001", version);
    put(&p, "version/used/0000000001", version);
    thin(&p);
    assert_int_equal(count(&p, "version/old/"), 0);
    assert_int_equal(count(&p, "lineage/"), 2);
    assert_int_equal(count(&p, "version/"), 2);
    place_close(&p);
}

/* Stores a version whose tree has one leaf, and returns the leaf. */
static struct chunk_id put_version(struct place *p, const char *key, const char *fields,
                                   int64_t age_us)
{
    struct store_batch *b = store_begin(p->s);
    struct chunk_id leaf, tree, body;
    char text[CHUNK_ID_TEXT];
    assert_int_equal(store_put(b, NULL, 0, key, strlen(key), &leaf, NULL), 0);
    assert_int_equal(store_put(b, &leaf, 1, "tree", 4, &tree, NULL), 0);
    assert_int_equal(store_put(b, &tree, 1, "{}", 2, &body, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    autofree char *record =
        xasprintf("{\"chunk\":\"%s\",\"time\":%lld%s}", chunk_id_text(&body, text),
                  (long long)(sys.wall_us() - age_us), fields);
    put(p, key, record);
    return leaf;
}

#define AUTOSAVE ",\"autosave\":true"
#define NO_NAMES "{\"branches\":{},\"tags\":{}"

static void test_latest_savepoints_stay(void **state)
{
    struct place p;
    (void)state;
    place_open(&p);
    put(&p, "lineage/a",
        NO_NAMES ",\"autosaves\":{\"k\":1,\"k2\":2,\"k2-snapshot\":3,\"erased\":4}}");
    put(&p, "lineage/batch", NO_NAMES ",\"transient\":true,\"autosaves\":{\"k\":1}}");
    put_version(&p, "version/a/0000000001", AUTOSAVE, 400 * DAY);
    put_version(&p, "version/a/0000000002", AUTOSAVE, 400 * DAY);
    put_version(&p, "version/a/0000000003", AUTOSAVE, 400 * DAY);
    put_version(&p, "version/batch/0000000001", AUTOSAVE, 8 * DAY);
    thin(&p);
    assert_int_equal(count(&p, "version/a/0000000001"), 0);
    assert_int_equal(count(&p, "version/a/"), 2);
    assert_int_equal(count(&p, "version/batch/"), 0);
    place_close(&p);
}

static void put_timeline(struct place *p, const char *lineage, const char *fields)
{
    autofree char *key = xasprintf("lineage/%s", lineage);
    autofree char *record =
        xasprintf(NO_NAMES ",\"timeline\":{\"k-s-1\":2,\"k-s-2\":3}%s}", fields);
    put(p, key, record);
    for (int i = 1; i <= 3; i++) {
        autofree char *version = xasprintf("version/%s/%010d", lineage, i);
        put_version(p, version, i == 1 ? "" : AUTOSAVE ",\"parent\":1", 9 * DAY);
    }
}

static void test_timelines_expire(void **state)
{
    struct place p;
    (void)state;
    place_open(&p);
    autofree char *today =
        xasprintf(",\"finished\":{\"k\":%lld}", (long long)(sys.wall_us() - 23 * HOUR));
    autofree char *yesterday =
        xasprintf(",\"finished\":{\"k\":%lld}", (long long)(sys.wall_us() - 25 * HOUR));
    put_timeline(&p, "unfinished", ",\"autosaves\":{\"k-other\":3}");
    put_timeline(&p, "abandoned", ",\"autosaves\":{\"k\":3},\"transient\":true");
    put_timeline(&p, "today", today);
    put_timeline(&p, "yesterday", yesterday);
    thin(&p);
    assert_int_equal(count(&p, "version/unfinished/"), 3);
    assert_int_equal(count(&p, "version/abandoned/"), 1);
    assert_int_equal(count(&p, "version/today/"), 3);
    assert_int_equal(count(&p, "version/yesterday/"), 1);
    place_close(&p);
}

static void test_damaged_records(void **state)
{
    static const struct lineages_ops ops = {.lives = lives};
    struct place p;
    (void)state;
    place_open(&p);
    lineages_watch(p.ls, &ops, NULL);
    put(&p, "lineage/healthy", NO_NAMES "}");
    put(&p, "lineage/version", NO_NAMES "}");
    put(&p, "lineage/names", "{\"branches\":{");
    put(&p, "lineage/head", NO_NAMES ",\"last_run\":{\"kernel\":\"lives\"}}");
    put(&p, "kernel/lives", "{");
    put(&p, "kernel/ended", "");
    struct chunk_id garbage = put_version(&p, "version/healthy/0000000001", AUTOSAVE, DAY);
    const struct chunk_id kept[] = {
        put_version(&p, "version/healthy/0000000002", "", DAY),
        put_version(&p, "version/version/0000000001", ",", DAY),
        put_version(&p, "version/version/0000000002", AUTOSAVE, DAY),
        put_version(&p, "version/names/0000000001", AUTOSAVE, DAY),
        put_version(&p, "version/head/0000000001", AUTOSAVE, DAY),
        put_version(&p, "version/unlisted/0000000001", AUTOSAVE, DAY),
    };
    thin(&p);
    thin(&p);
    assert_false(store_has(p.s, NULL, &garbage));
    assert_int_equal(count(&p, "version/"), COUNTOF(kept));
    for (size_t i = 0; i < COUNTOF(kept); i++)
        assert_true(store_has(p.s, NULL, &kept[i]));
    place_close(&p);
}

static void test_undo_logs(void **state)
{
    static const struct lineages_ops ops = {.lives = lives};
    static const char *const folders[] = {"saved",   "running",  "damaged",
                                          "unknown", "finished", ".removed-earlier"};
    struct place p;
    struct stat st;
    (void)state;
    place_open(&p);
    lineages_watch(p.ls, &ops, NULL);
    autofree char *own = xasprintf("%s/own", p.dir), *file = xasprintf("%s/file", own);
    assert_int_equal(fs_mkdirs(own, 0700, NULL), 0);
    assert_int_equal(fs_write_path(file, "data", 4, 0400, NULL), 0);
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *log = xasprintf("%s/undo/%s/cell/log", p.dir, folders[i]);
        autofree char *hard = xasprintf("%s/hard", log), *soft = xasprintf("%s/soft", log);
        assert_int_equal(fs_mkdirs(log, 0700, NULL), 0);
        assert_int_equal(link(file, hard), 0);
        assert_int_equal(symlink(own, soft), 0);
    }
    autofree char *linked = xasprintf("%s/undo/linked", p.dir);
    assert_int_equal(symlink(own, linked), 0);
    put(&p, "lineage/saved", NO_NAMES ",\"autosaves\":{\"k\":1}}");
    put(&p, "lineage/running", NO_NAMES "}");
    put(&p, "lineage/damaged", "{");
    put(&p, "lineage/finished", NO_NAMES "}");
    put(&p, "lineage/linked", NO_NAMES "}");
    put(&p, "kernel/lives", "{\"lineage\":\"running\"}");
    put_version(&p, "version/saved/0000000001", AUTOSAVE, 400 * DAY);
    put_version(&p, "version/finished/0000000001", AUTOSAVE, DAY);
    thin(&p);
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *folder = xasprintf("%s/undo/%s", p.dir, folders[i]);
        assert_int_equal(stat(folder, &st) == 0, i < 4);
    }
    assert_int_equal(lstat(linked, &st), -1);
    assert_int_equal(stat(file, &st), 0);
    assert_int_equal(st.st_nlink, 5);
    assert_int_equal(st.st_size, 4);
    assert_int_equal(st.st_mode & 0777, 0400);
    place_close(&p);
}

#define ID(digit) digit "0000000-0000-0000-0000-000000000000"
#define COMMAND_OF(digit) "/children/data/children/" ID(digit) "/1.resume.d/train.resume"
#define RANK_OF(digit) "/data/ranks.resume.d/" ID(digit) "/ranks-k-1/rank0.resume"
#define UNFINISHED NO_NAMES ",\"autosaves\":{\"k\":1}"

static void put_run(struct place *p, const char *id, const char *path, const char *record,
                    int64_t age_us)
{
    autofree char *file_key = xasprintf("file/%s", id);
    autofree char *file = xasprintf("{\"path\":\"%s\"}", path);
    autofree char *lineage_key = xasprintf("lineage/%s", id);
    autofree char *version_key = xasprintf("version/%s/0000000001", id);
    put(p, file_key, file);
    put(p, lineage_key, record);
    put_version(p, version_key, strstr(record, "autosaves") ? AUTOSAVE : "", age_us);
}

static void test_children_follow_their_parents(void **state)
{
    static const struct lineages_ops ops = {.lives = lives};
    static const struct {
        const char *id, *path, *record;
        int days, versions_left;
    } runs[] = {{ID("1"), "/unfinished.ipynb", UNFINISHED "}", 90, 1},
                {"of-unfinished", COMMAND_OF("1"), UNFINISHED "}", 90, 1},
                {ID("2"), "/deleted.ipynb", UNFINISHED ",\"deleted\":1}", 90, 0},
                {"of-deleted", COMMAND_OF("2"), UNFINISHED "}", 2, 0},
                {"rank-of-deleted", RANK_OF("2"), UNFINISHED "}", 2, 0},
                {ID("3"), "/finished.ipynb", NO_NAMES "}", 90, 1},
                {"of-finished", COMMAND_OF("3"), UNFINISHED "}", 31, 0},
                {"finished-too", RANK_OF("3"), NO_NAMES "}", 31, 1},
                {"of-unknown", COMMAND_OF("4"), UNFINISHED "}", 31, 0},
                {"recent", RANK_OF("4"), UNFINISHED "}", 29, 1},
                {"tagged", RANK_OF("5"), "{\"branches\":{},\"tags\":{\"best\":1}}", 90, 1},
                {ID("6"), "/damaged.ipynb", "{", 90, 1},
                {"of-damaged", COMMAND_OF("6"), UNFINISHED "}", 90, 1},
                {"of-running", COMMAND_OF("7"), UNFINISHED "}", 90, 1},
                {"of-one-with-undo-logs", COMMAND_OF("8"), UNFINISHED "}", 90, 1},
                {"script", "/a.resume", UNFINISHED "}", 90, 1},
                {"of-script", "/a.resume.d/ranks-k-1/rank0.resume", UNFINISHED "}", 90, 1},
                {"finished-script", "/b.resume", NO_NAMES "}", 90, 1},
                {"of-finished-script", "/b.resume.d/ranks-k-1/rank0.resume", UNFINISHED "}", 90, 0},
                {"step-named-ranks", "/b.resume.d/ranks-12345678.resume", UNFINISHED "}", 90, 1},
                {"no-child", "/children/study/job.resume.d/train.resume", UNFINISHED "}", 90, 1}};
    static const struct {
        const char *name;
        bool stays;
    } folders[] = {{"children/" ID("1"), true},
                   {"children/" ID("2"), false},
                   {"ranks.resume.d/" ID("2"), false},
                   {"ranks.resume.d/" ID("4"), true},
                   {"undo/" ID("8"), true}};
    struct place p;
    (void)state;
    place_open(&p);
    lineages_watch(p.ls, &ops, NULL);
    put(&p, "kernel/lives", "{\"lineage\":\"" ID("7") "\"}");
    put(&p, "file/damaged", "{");
    for (size_t i = 0; i < COUNTOF(runs); i++)
        put_run(&p, runs[i].id, runs[i].path, runs[i].record, runs[i].days * DAY);
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *path = xasprintf("%s/%s/run", p.dir, folders[i].name);
        assert_int_equal(fs_mkdirs(path, 0700, NULL), 0);
    }
    thin(&p);
    for (size_t i = 0; i < COUNTOF(runs); i++) {
        autofree char *prefix = xasprintf("version/%s/", runs[i].id);
        if (count(&p, prefix) != runs[i].versions_left)
            fail_msg("%s should have %d versions", runs[i].id, runs[i].versions_left);
    }
    for (size_t i = 0; i < COUNTOF(folders); i++) {
        autofree char *path = xasprintf("%s/%s", p.dir, folders[i].name);
        assert_int_equal(access(path, F_OK) == 0, folders[i].stays);
    }
    place_close(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_recent_stay),
        cmocka_unit_test(test_newest_stay),
        cmocka_unit_test(test_thinned),
        cmocka_unit_test(test_pinned_stay),
        cmocka_unit_test(test_stable),
        cmocka_unit_test(test_one_at_a_time),
        cmocka_unit_test(test_deleted),
        cmocka_unit_test(test_latest_savepoints_stay),
        cmocka_unit_test(test_damaged_records),
        cmocka_unit_test(test_undo_logs),
        cmocka_unit_test(test_timelines_expire),
        cmocka_unit_test(test_children_follow_their_parents),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
