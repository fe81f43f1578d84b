/* Two writers save, prune and collect in one mirror, and are killed at seeded calls to it. After
 * each kill, a new machine must find every version that was reported as mirrored and not pruned
 * since.
 *
 * A local folder stands in for the NFS server: this shows the order of operations, but not a
 * client's caches. The seed fixes the kills; the scheduler decides how the writers interleave.
 * Usage: test_mirror_kill FIRST_SEED KILLS
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <dirent.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "meta/meta_file.h"
#include "mirror/bucket.h"
#include "mirror/folder_storage.h"
#include "mirror/mirror.h"
#include "wire/httpc_signed.h"

#define SERIALS_MAX 100000
#define PIECES 3
#define CONTENTS 40 /* few, so that new versions share chunks with garbage */
#define KEPT 8
#define CALLS_MAX 400
#define HOUR_US ((int64_t)3600 * 1000000)

#define REQUIRE(condition)                                                       \
    do {                                                                         \
        if (!(condition)) {                                                      \
            fprintf(stderr, "line %d: %s: %s\n", __LINE__, #condition, why.msg); \
            _exit(1);                                                            \
        }                                                                        \
    } while (0)

static struct shared {
    _Atomic int serial; /* identifies a version, as its time */
    _Atomic bool mirrored[SERIALS_MAX], pruned[SERIALS_MAX];
    _Atomic int trash_renames, checked;
} * shared;

static char top[] = "/tmp/reitos-mirror-XXXXXX", *home;
static unsigned first_seed, kills = 12;
static struct err why;

/* ---- faults ---- */

static _Atomic int calls_left; /* 0: no kill */
static _Atomic int64_t skew_us;
static _Thread_local bool is_signing; /* the bucket's server rejects a time that is not its own */
static int64_t (*true_wall_us)(void);

static int64_t skewed_wall_us(void)
{
    return true_wall_us() + (is_signing ? 0 : skew_us);
}

static void pass(const char *path)
{
    if (!calls_left || strncmp(path, home, strlen(home)) != 0)
        return;
    int left = --calls_left;
    if (left == 0)
        kill(getpid(), SIGKILL);
    if (left % 7 == 0) /* lets the other writer get in between */
        usleep((unsigned)left * 37 % 5000);
}

int __real_rename(const char *from, const char *to),
    __wrap_rename(const char *from, const char *to);
int __real_unlink(const char *path), __wrap_unlink(const char *path);
DIR *__real_opendir(const char *path), *__wrap_opendir(const char *path);

int __wrap_rename(const char *from, const char *to)
{
    pass(from);
    int rc = __real_rename(from, to);
    shared->trash_renames += rc == 0 && strstr(to, ".trash-");
    pass(from);
    return rc;
}

int __wrap_unlink(const char *path)
{
    pass(path);
    return __real_unlink(path);
}

DIR *__wrap_opendir(const char *path)
{
    pass(path);
    return __real_opendir(path);
}

__typeof__(httpc_session_call) __real_httpc_session_call, __wrap_httpc_session_call;

int __wrap_httpc_session_call(struct httpc_session *s, const struct httpc_signed *q,
                              struct httpc_response *r, struct err *e)
{
    pass(home);
    is_signing = true;
    int rc = __real_httpc_session_call(s, q, r, e);
    is_signing = false;
    shared->trash_renames += strstr(q->request.url, ".claim") && *q->request.method == 'D';
    return rc;
}

/* ---- a machine ---- */

struct machine {
    struct store *store;
    struct meta_file *meta;
    json_t *records; /* key -> [value, revision] */
};

static void on_records(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)rc;
    for (size_t i = 0; i < n; i++) {
        json_t *value;
        REQUIRE(json_parse(kv[i].value, kv[i].len, &value, &why) == 0);
        json_object_set_new(arg, kv[i].key, json_pack("[o,I]", value, (json_int_t)kv[i].revision));
    }
}

static void read_records(struct machine *m)
{
    json_object_clear(m->records);
    REQUIRE(meta_file_list(m->meta, "", on_records, m->records, &why) == 0);
}

static json_t *value_of(const json_t *record)
{
    return json_array_get(record, 0);
}

static uint64_t revision_of(const json_t *record)
{
    return (uint64_t)json_integer_value(json_array_get(record, 1));
}

static struct machine open_machine(const char *data, int read_only)
{
    struct machine m = {.records = json_object()};
    autofree char *database = xasprintf("%s/meta.db", data);
    REQUIRE(fs_mkdirs(data, 0700, &why) == 0);
    REQUIRE(meta_file_open(database, &m.meta, &why) == 0);
    REQUIRE(!read_only || mirror_pull(data, home, NULL, &why) == 0);
    struct store_options o = {.read_only = read_only};
    REQUIRE(mirror_store_open(data, home, &o, &m.store, &why) == 0);
    return m;
}

static void fill(int serial, char bytes[PIECES * STORE_PIECE])
{
    for (int i = 0; i < PIECES; i++)
        memset(bytes + i * STORE_PIECE, (serial * 7 + i * 11) % CONTENTS, STORE_PIECE);
}

/* Returns false if the mirror's thread has changed the lineage meanwhile. */
static bool publish(struct machine *m, int serial, const struct chunk_id *root, int64_t *head)
{
    char chunk[CHUNK_ID_TEXT];
    read_records(m);
    const json_t *record = json_object_get(m->records, "lineage/L");
    autojson json_t *lineage =
        record ? json_deep_copy(value_of(record)) : json_pack("{s:{},s:{}}", "branches", "tags");
    int64_t number = json_get_int(lineage, "next", 1);
    json_object_set_new(lineage, "next", json_integer(number + 1));
    json_object_set_new(lineage, "branches", json_pack("{s:I}", "main", (json_int_t)number));
    autofree char *key = xasprintf("version/L/%010lld", (long long)number);
    autofree char *text = json_text(lineage);
    autofree char *version = xasprintf("{\"chunk\":\"%s\",\"parent\":%lld,\"time\":%d}",
                                       chunk_id_text(root, chunk), (long long)*head, serial);
    struct meta_change changes[] = {{key, version, strlen(version), 0},
                                    {"lineage/L", text, strlen(text), revision_of(record)}};
    int64_t rc = meta_file_txn(m->meta, changes, COUNTOF(changes), &why);
    REQUIRE(rc > 0 || rc == ERR_CONFLICT);
    if (rc > 0)
        *head = number;
    return rc > 0;
}

static int save(struct machine *m, int64_t *head)
{
    static char bytes[PIECES * STORE_PIECE];
    struct chunk_id pieces[PIECES], node, root;
    int serial = ++shared->serial;
    REQUIRE(serial < SERIALS_MAX);
    fill(serial, bytes);
    struct store_batch *b = store_begin(m->store);
    REQUIRE(store_put_pieces(b, bytes, sizeof bytes, pieces, &why) == 0);
    REQUIRE(store_put(b, pieces, PIECES, "", 0, &node, &why) == 0);
    REQUIRE(store_put(b, &node, 1, &serial, sizeof serial, &root, &why) == 0);
    REQUIRE(store_sync(b, &why) == 0);
    while (!publish(m, serial, &root, head))
        ;
    store_end(b);
    return serial;
}

static int give_roots(void *arg, store_visit_fn visit, void *visit_arg, struct err *e)
{
    struct machine *m = arg;
    const char *key;
    json_t *record;
    (void)e;
    read_records(m);
    json_object_foreach(m->records, key, record)
    {
        struct chunk_id root;
        if (chunk_id_parse(json_get_str(value_of(record), "chunk", ""), &root) == 0)
            visit(visit_arg, &root);
    }
    return 0;
}

/* Prunes the versions of both writers. Every 16th stays, so that old packs keep some live chunks.
 */
static void collect(struct machine *m, bool exact)
{
    const char *key;
    json_t *record;
    struct store_gc_result result;
    read_records(m);
    json_object_foreach(m->records, key, record)
    {
        int64_t serial = json_get_int(value_of(record), "time", 0);
        if (!serial || serial + (serial % 16 ? KEPT : 16 * KEPT) > shared->serial)
            continue;
        shared->pruned[serial] = true;
        struct meta_change removal = {key, NULL, 0, META_ANY};
        REQUIRE(meta_file_txn(m->meta, &removal, 1, &why) == 0);
    }
    struct store_gc_options o = {.exact = exact};
    REQUIRE(store_gc(m->store, &o, give_roots, m, &result, &why) == 0);
}

static bool flush(struct machine *m)
{
    int64_t saved_us = sys.wall_us();
    uint64_t ticket = mirror_flush(m->store);
    while (!mirror_flush_done(m->store, ticket))
        usleep(500);
    return mirror_until_us(m->store) >= saved_us;
}

static void run_writer(const char *data, unsigned seed)
{
    /* A clock that is ahead takes the other writer for dead, and removes its files. */
    skew_us = rand_r(&seed) % 4 ? 0 : 2 * HOUR_US;
    calls_left = 1 + rand_r(&seed) % CALLS_MAX;
    struct machine m = open_machine(data, false);
    for (int64_t head = 0;;) {
        int serial = save(&m, &head);
        if (rand_r(&seed) % 2)
            mirror_flush(m.store); /* so that the collection runs during a copy */
        if (rand_r(&seed) % 2)
            collect(&m, rand_r(&seed) % 2);
        shared->mirrored[serial] = flush(&m);
    }
}

static void check_version(struct store *store, const json_t *version, int serial)
{
    static char bytes[PIECES * STORE_PIECE];
    struct chunk_id id;
    struct chunk root, node, piece;
    fill(serial, bytes);
    REQUIRE(chunk_id_parse(json_get_str(version, "chunk", ""), &id) == 0);
    REQUIRE(store_get(store, &id, &root, &why) == 0);
    REQUIRE(root.nrefs == 1 && !memcmp(root.data, &serial, sizeof serial));
    REQUIRE(store_get(store, &root.refs[0], &node, &why) == 0 && node.nrefs == PIECES);
    for (int i = 0; i < PIECES; i++) {
        REQUIRE(store_get(store, &node.refs[i], &piece, &why) == 0);
        REQUIRE(piece.len == STORE_PIECE &&
                !memcmp(piece.data, bytes + i * STORE_PIECE, piece.len));
        chunk_free(&piece);
    }
    chunk_free(&root);
    chunk_free(&node);
}

static void run_checker(const char *data, unsigned seed)
{
    static const json_t *found[SERIALS_MAX];
    struct machine m = open_machine(data, true);
    const char *key;
    json_t *record;
    (void)seed;
    read_records(&m);
    json_object_foreach(m.records, key, record)
    {
        int64_t serial = json_get_int(value_of(record), "time", 0);
        REQUIRE(!serial || !found[serial]);
        found[serial] = value_of(record);
    }
    for (int serial = 1; serial <= shared->serial; serial++) {
        if (!shared->mirrored[serial] || shared->pruned[serial])
            continue;
        err_set(&why, ERR_NOT_FOUND, "version %d", serial);
        REQUIRE(found[serial]);
        check_version(m.store, found[serial], serial);
        shared->checked++;
    }
}

/* The day after: all leases have expired. */
static void run_successor(const char *data, unsigned seed)
{
    (void)seed;
    skew_us = 24 * HOUR_US;
    struct machine m = open_machine(data, false);
    collect(&m, true);
    REQUIRE(flush(&m));
    for (int i = 0; i < 2; i++) { /* the fallbacks expire */
        skew_us += HOUR_US;
        REQUIRE(flush(&m));
    }
    skew_us += HOUR_US;
    store_close(m.store);
}

/* ---- the test ---- */

static pid_t start(void (*run)(const char *data, unsigned seed), const char *name, unsigned seed)
{
    autofree char *data = xasprintf("%s/%s", top, name);
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        run(data, seed);
        _exit(0);
    }
    return pid;
}

static void wipe(const char *name)
{
    struct fs_root root;
    assert_int_equal(fs_root_open(top, &root, NULL), 0);
    int rc = fs_remove_tree(&root, name, NULL);
    assert_true(rc == 0 || rc == ERR_NOT_FOUND);
    fs_root_close(&root);
}

static void run_new_machine(void (*run)(const char *data, unsigned seed))
{
    int status;
    pid_t pid = start(run, "new", 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    wipe("new");
}

static void assert_tidy(void)
{
    autolisting struct listing l = {0};
    struct storage *s;
    size_t counts[FILE_TRASH + 1] = {0};
    assert_int_equal((*home == '/' ? folder_storage_open : bucket_open)(home, &s, NULL), 0);
    assert_int_equal(s->ops->list(s, &l, NULL), 0);
    s->ops->close(s);
    for (size_t i = 0; i < l.n; i++)
        counts[l.files[i].kind]++;
    assert_in_range(counts[FILE_MANIFEST], 2, 3); /* a heartbeat may precede the last one */
    assert_int_equal(counts[FILE_TEMPORARY] + counts[FILE_TRASH], 0);
    assert_in_range(counts[FILE_PACK], 1, 16);
}

static void test_kills_lose_nothing_that_was_mirrored(void **state)
{
    static const char *const names[] = {"a", "b"};
    pid_t writers[2];
    unsigned seed = first_seed;
    (void)state;
    for (int i = 0; i < 2; i++)
        writers[i] = start(run_writer, names[i], seed++);
    for (unsigned done = 0; done < kills; done++) {
        int status, stop;
        pid_t pid = wait(&status);
        int dead = pid == writers[1], other = !dead;
        assert_int_equal(status, SIGKILL);
        /* The other one is frozen wherever it is, or has just been killed as well. */
        kill(writers[other], SIGSTOP);
        assert_int_equal(waitpid(writers[other], &stop, WUNTRACED), writers[other]);
        assert_true(WIFSTOPPED(stop) || stop == SIGKILL);
        run_new_machine(run_checker);
        if (WIFSTOPPED(stop))
            kill(writers[other], SIGCONT);
        else
            writers[other] = start(run_writer, names[other], seed++);
        if (seed % 2)
            wipe(names[dead]);
        writers[dead] = start(run_writer, names[dead], seed++);
    }
    for (int i = 0; i < 2; i++) {
        kill(writers[i], SIGKILL);
        assert_int_equal(waitpid(writers[i], NULL, 0), writers[i]);
    }
    run_new_machine(run_successor);
    run_new_machine(run_checker);
    assert_tidy();
    print_message("%u kills, %d versions, %d checks of versions, %d packs collected\n", kills,
                  shared->serial, shared->checked, shared->trash_renames);
    assert_true(shared->checked > 0 && shared->trash_renames > 0);
    for (size_t i = 0; i < COUNTOF(names); i++)
        wipe(names[i]);
    wipe("home");
    assert_int_equal(rmdir(top), 0);
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_kills_lose_nothing_that_was_mirrored)};
    if (argc >= 3) {
        first_seed = (unsigned)atoi(argv[1]);
        kills = (unsigned)atoi(argv[2]);
    }
    json_setup();
    true_wall_us = sys.wall_us;
    sys.wall_us = skewed_wall_us;
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED || !mkdtemp(top))
        return 1;
    home = argc > 3 ? argv[3] : xasprintf("%s/home", top); /* test_bucket.py gives a URL */
    return cmocka_run_group_tests(tests, NULL, NULL);
}
