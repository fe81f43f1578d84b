/* store: chunks put and got back, batches, collection, full disks, readers beside. */
#include "store_fixture.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/files/cache_space.h"
#include "store/blake3_plain.h"
#include "store/ceiling.h"

static uint64_t file_bytes(const struct fixture *f)
{
    struct store_usage u;
    store_usage(f->s, &u);
    return u.bytes;
}

static void test_ids(void **state)
{
    (void)state;
    struct chunk_id id, back;
    char text[CHUNK_ID_TEXT], again[CHUNK_ID_TEXT];
    struct slice parts[2] = {{"a", 1}, {"bc", 2}}, whole = {"abc", 3};
    assert_int_equal(chunk_id_of(CHUNK_SHA256, parts, 2, &id), 0);
    /* FIPS 180-2, appendix B.1 */
    assert_string_equal(chunk_id_text(&id, text), "s2-ba7816bf8f01cfea414140de5dae2223"
                                                  "b00361a396177a9cb410ff61f20015ad");
    assert_int_equal(chunk_id_parse(text, &back), 0);
    assert_true(chunk_id_equal(&id, &back));
    assert_int_equal(chunk_id_of(CHUNK_BLAKE3, &whole, 1, &id), 0);
    /* computed with the reference implementation, b3sum */
    assert_string_equal(chunk_id_text(&id, text), "b3-6437b3ac38465133ffb63b75273a8db5"
                                                  "48c558465d79db03fd359c6cd5bd9d85");
    assert_int_equal(chunk_id_parse("b3-00", &back), ERR_PARSE);
    memcpy(again, text, sizeof again);
    again[10] = 'G';
    assert_int_equal(chunk_id_parse(again, &back), ERR_PARSE);
    again[0] = 'x';
    assert_int_equal(chunk_id_parse(again, &back), ERR_PARSE);
}

static void test_plain_blake3_equals_the_library(void **state)
{
    (void)state;
    static uint8_t data[70000];
    if (chunk_algo_default() != CHUNK_BLAKE3)
        skip();
    for (size_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i % 251);
    for (size_t blocks = 0; blocks < sizeof data; blocks += blocks < 4096 ? 64 : 1024) {
        for (size_t len = blocks; len <= blocks + 1; len++) {
            struct slice parts[] = {{data, len / 3}, {"", 0}, {data + len / 3, len - len / 3}};
            struct chunk_id id;
            uint8_t digest[32];
            assert_int_equal(chunk_id_of(CHUNK_BLAKE3, parts, 3, &id), 0);
            blake3_plain(parts, 3, digest);
            assert_memory_equal(digest, id.b + 1, sizeof digest);
        }
    }
}

static void test_put_get(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    struct chunk_id leaf = put(b, NULL, 0, "leaf"), empty = put(b, NULL, 0, "");
    struct chunk_id refs[2] = {leaf, empty}, same;
    struct chunk_id node = put(b, refs, 2, "node");
    same = put(b, refs, 2, "node");
    assert_true(chunk_id_equal(&node, &same));
    same = put(b, refs, 1, "node");
    assert_false(chunk_id_equal(&node, &same));
    char *big = noise(STORE_CHUNK_MAX, 1);
    struct chunk_id large;
    assert_int_equal(store_put(b, NULL, 0, big, STORE_CHUNK_MAX, &large, NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, big, STORE_CHUNK_MAX + 1, &same, NULL), ERR_TOO_LARGE);
    assert_int_equal(store_sync(b, NULL), 0);
    for (int round = 0; round < 2; round++) {
        struct chunk c;
        expect(f->s, &leaf, "leaf", 0);
        expect(f->s, &empty, "", 0);
        expect(f->s, &node, "node", 2);
        assert_int_equal(store_get(f->s, &large, &c, NULL), 0);
        assert_memory_equal(c.data, big, STORE_CHUNK_MAX);
        chunk_free(&c);
        if (round == 0)
            store_end(b);
        reopen(f);
    }
    free(big);
    struct chunk_id none = {{CHUNK_SHA256, 1}};
    struct chunk c;
    assert_int_equal(store_get(f->s, &none, &c, NULL), ERR_NOT_FOUND);
    assert_int_equal(store_has(f->s, NULL, &none), 0);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
}

static void test_compresses(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    char *zeros = xcalloc(1, 1 << 20);
    struct chunk_id id;
    uint64_t before = file_bytes(f);
    assert_int_equal(store_put(b, NULL, 0, zeros, 1 << 20, &id, NULL), 0);
    assert_true(file_bytes(f) - before < 4096);
    struct chunk c;
    assert_int_equal(store_get(f->s, &id, &c, NULL), 0);
    assert_memory_equal(c.data, zeros, 1 << 20);
    chunk_free(&c);
    free(zeros);
    store_end(b);
}

/* Maps all pieces at their places and compares them with `data`. Returns the number of stretches
 * of neighbours. */
static int map_pieces(struct fixture *f, const struct chunk_id *ids, const char *data, size_t len)
{
    int stretches = 0;
    struct store_place last = {0};
    for (size_t i = 0; i < store_pieces(len); i++) {
        struct store_place at;
        int fd;
        assert_int_equal(store_locate(f->s, &ids[i], &at, &fd, NULL), 0);
        assert_int_equal(at.offset % 4096, 0);
        size_t want = len - i * STORE_PIECE < STORE_PIECE ? len - i * STORE_PIECE : STORE_PIECE;
        assert_int_equal(at.len, want);
        char *p = mmap(NULL, at.len, PROT_READ, MAP_PRIVATE, fd, (off_t)at.offset);
        assert_true(p != MAP_FAILED);
        assert_memory_equal(p, data + i * STORE_PIECE, at.len);
        munmap(p, at.len);
        close(fd);
        stretches += at.pack != last.pack || at.offset != last.offset + last.len;
        last = at;
    }
    return stretches;
}

static void test_pieces(void **state)
{
    struct fixture *f = *state;
    size_t len = 3000 * STORE_PIECE + 5000; /* more than one run */
    char *data = noise(len, 2);
    struct chunk_id *ids = xcalloc(store_pieces(len), sizeof *ids);
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put_pieces(b, data, len, ids, NULL), 0);
    assert_true(map_pieces(f, ids, data, len) <= 3);
    data[1500 * STORE_PIECE + 7] ^= 1; /* a small edit writes one piece */
    uint64_t before = file_bytes(f);
    assert_int_equal(store_put_pieces(b, data, len, ids, NULL), 0);
    assert_true(file_bytes(f) - before <= STORE_PIECE + 3 * 4096);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    reopen(f);
    map_pieces(f, ids, data, len);
    struct chunk c;
    assert_int_equal(store_get(f->s, &ids[3000], &c, NULL), 0);
    assert_int_equal(c.len, 5000);
    assert_memory_equal(c.data, data + 3000 * STORE_PIECE, 5000);
    chunk_free(&c);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    free(ids);
    free(data);
}

/* ---- collection ---- */

static void test_gc(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    size_t len = 40 * STORE_PIECE;
    char *live = noise(len, 3), *dead = noise(len, 4);
    struct chunk_id ids[40], dead_ids[40], root, secret;
    assert_int_equal(store_put_pieces(b, live, len, ids, NULL), 0);
    assert_int_equal(store_put_pieces(b, dead, len, dead_ids, NULL), 0);
    root = put(b, ids, 40, "root");
    secret = put(b, &root, 1, "the secret of the dead");
    assert_int_equal(store_sync(b, NULL), 0);
    assert_true(holds_bytes(f, "the secret of the dead"));

    /* an open batch keeps all, whatever the roots say */
    struct store_gc_options exact = {.exact = 1};
    struct store_gc_result r = collect(f, NULL, 0, &exact);
    assert_int_equal(r.dead_chunks, 0);
    assert_int_equal(r.held, 82);
    expect(f->s, &secret, "the secret of the dead", 1);
    struct store_batch *later = store_begin(f->s);
    assert_int_equal(store_is_oldest(later), 0);
    store_end(b);
    assert_int_equal(store_is_oldest(later), 1);

    struct store_place place;
    int fd;
    assert_int_equal(store_locate(f->s, &dead_ids[0], &place, &fd, NULL), 0);
    char *mapped = mmap(NULL, place.len, PROT_READ, MAP_PRIVATE, fd, (off_t)place.offset);
    close(fd);
    r = collect(f, &root, 1, &exact); /* what began later holds nothing of it */
    store_end(later);
    assert_int_equal(r.held, 0);
    assert_int_equal(r.dead_chunks, 41);
    assert_int_equal(r.chunks, 41);
    assert_true(r.freed >= len);
    assert_int_equal(r.missing + r.unreadable, 0);
    assert_memory_equal(mapped, dead, place.len); /* those who map it keep it */
    munmap(mapped, place.len);
    assert_false(holds_bytes(f, "the secret of the dead"));
    for (int round = 0; round < 2; round++) {
        expect(f->s, &root, "root", 40);
        assert_int_equal(map_pieces(f, ids, live, len), 1); /* still neighbours */
        assert_int_equal(store_has(f->s, NULL, &secret), 0);
        reopen(f);
    }
    r = collect(f, NULL, 0, &exact);
    assert_int_equal(r.chunks, 0);
    reopen(f);
    assert_true(file_bytes(f) == 0);
    free(live);
    free(dead);
}

/* Arrays whose size is no multiple of a piece's end with a short one, and others follow. */
static void test_gc_short_pieces(void **state)
{
    struct fixture *f = *state;
    struct chunk_id ids[4][3];
    struct chunk_id live[9];
    size_t len = 2 * STORE_PIECE + 5000;
    struct store_batch *b = store_begin(f->s);
    char *data[4];
    for (size_t i = 0; i < 4; i++) {
        data[i] = noise(len, 77 + i);
        assert_int_equal(store_put_pieces(b, data[i], len, ids[i], NULL), 0);
        if (i > 0)
            memcpy(live + 3 * (i - 1), ids[i], sizeof ids[i]);
    }
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    struct store_gc_result r = collect(f, live, 9, &(struct store_gc_options){.exact = 1});
    assert_int_equal(r.dead_chunks, 3);
    for (size_t i = 1; i < 4; i++)
        map_pieces(f, ids[i], data[i], len);
    for (size_t i = 0; i < 4; i++)
        free(data[i]);
}

static void test_gc_leaves_mostly_live_packs(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    char *data = noise(20000, 5);
    struct chunk_id keep[3], drop;
    for (int i = 0; i < 3; i++)
        assert_int_equal(store_put(b, NULL, 0, data + i * 5000, 5000, &keep[i], NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, data + 15000, 5000, &drop, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    struct store_gc_result r = collect(f, keep, 3, &(struct store_gc_options){0});
    assert_int_equal(r.dead_chunks + r.freed, 0);
    r = collect(f, keep, 1, &(struct store_gc_options){0});
    assert_int_equal(r.dead_chunks, 3);
    assert_int_equal(r.chunks, 1);
    free(data);
}

static void test_cold_pieces_are_compressed(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    size_t len = 64 * STORE_PIECE;
    char *data = xcalloc(1, len);
    for (size_t i = 0; i < len; i += 100)
        data[i] = (char)(i >> 8);
    struct chunk_id ids[64], root;
    assert_int_equal(store_put_pieces(b, data, len, ids, NULL), 0);
    root = put(b, ids, 64, "root");
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    collect(f, &root, 1, &(struct store_gc_options){.cold_s = 1000});
    map_pieces(f, ids, data, len); /* not that old */
    autofree char *pack = xasprintf("%s/packs/0000000001.pack", f->path);
    struct timespec old[2] = {{.tv_sec = 1}, {.tv_sec = 1}};
    assert_int_equal(utimensat(AT_FDCWD, pack, old, 0), 0);
    uint64_t before = file_bytes(f);
    collect(f, &root, 1, &(struct store_gc_options){.cold_s = 1000});
    assert_true(file_bytes(f) < before / 4);
    for (int round = 0; round < 2; round++) {
        struct store_place at;
        int fd;
        for (size_t i = 0; i < 64; i++) {
            struct chunk c;
            assert_int_equal(store_locate(f->s, &ids[i], &at, &fd, NULL), ERR_UNSUPPORTED);
            assert_int_equal(store_get(f->s, &ids[i], &c, NULL), 0);
            assert_int_equal(c.len, STORE_PIECE);
            assert_memory_equal(c.data, data + i * STORE_PIECE, c.len);
            chunk_free(&c);
        }
        reopen(f);
    }
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    free(data);
}

/* Among pieces that get smaller lie some that do not: those can still be mapped. */
static void test_cold_noise_stays_mappable(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    size_t len = 64 * STORE_PIECE;
    char *data = noise(len, 9);
    for (size_t i = 0; i < 64; i += 8)
        memset(data + i * STORE_PIECE, (int)i, STORE_PIECE);
    struct chunk_id ids[64], root;
    assert_int_equal(store_put_pieces(b, data, len, ids, NULL), 0);
    root = put(b, ids, 64, "root");
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    autofree char *pack = xasprintf("%s/packs/0000000001.pack", f->path);
    struct timespec old[2] = {{.tv_sec = 1}, {.tv_sec = 1}};
    assert_int_equal(utimensat(AT_FDCWD, pack, old, 0), 0);
    collect(f, &root, 1, &(struct store_gc_options){.cold_s = 1000});
    for (int round = 0; round < 2; round++) {
        for (size_t i = 0; i < 64; i++) {
            struct store_place at;
            int fd;
            if (i % 8 == 0)
                assert_int_equal(store_locate(f->s, &ids[i], &at, &fd, NULL), ERR_UNSUPPORTED);
            else
                map_pieces(f, &ids[i], data + i * STORE_PIECE, STORE_PIECE);
        }
        reopen(f);
    }
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    /* and are not tried again */
    autofree char *second = xasprintf("%s/packs/0000000002.pack", f->path);
    assert_int_equal(utimensat(AT_FDCWD, second, old, 0), 0);
    collect(f, &root, 1, &(struct store_gc_options){.cold_s = 1000});
    assert_int_equal(access(second, F_OK), 0);
    free(data);
}

/* ---- room ---- */

static void test_quota(void **state)
{
    struct fixture *f = *state;
    store_close(f->s);
    open_with(f, &(struct store_options){.quota = 1 << 20, .pack_bytes = 256 << 10});
    struct store_batch *b = store_begin(f->s);
    char *data = noise(2 << 20, 6);
    struct chunk_id ids[200], id;
    struct err e = {0};
    int n = 0, r = 0;
    while (n < 200 && (r = store_put(b, NULL, 0, data + n * 10000, 10000, &ids[n], &e)) == 0)
        n++;
    assert_int_equal(r, ERR_FULL);
    assert_non_null(strstr(e.msg, "quota"));
    assert_true(n > 90 && n < 110);
    assert_int_equal(store_sync(b, NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, data, 10000, &id, NULL), 0); /* is there already */
    store_end(b);
    struct store_gc_result gc = collect(f, ids, 10, &(struct store_gc_options){0});
    assert_int_equal(gc.chunks, 10);
    b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, data + 1500000, 10000, &id, NULL), 0);
    store_end(b);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    free(data);
}

static uint64_t bytes_of_files(struct fixture *f)
{
    struct store_usage u;
    store_usage(f->s, &u);
    return u.bytes;
}

/* What a refused state has written does not take the room of the next one. */
static void test_dropped_batch(void **state)
{
    struct fixture *f = *state;
    store_close(f->s);
    open_with(f, &(struct store_options){.quota = 1 << 20, .pack_bytes = 256 << 10});
    char *data = noise(2 << 20, 9);
    struct chunk_id first, ids[64], again;
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, data, 9000, &first, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    uint64_t before = bytes_of_files(f);
    for (int with_other = 0; with_other < 2; with_other++) {
        struct store_batch *other = with_other ? store_begin(f->s) : NULL;
        b = store_begin(f->s);
        for (int i = 0; i < 6; i++)
            assert_int_equal(store_put_pieces(b, data + i * 150000, 4 * STORE_PIECE, ids, NULL), 0);
        assert_int_equal(store_put_pieces(b, data + 900000, 32 * STORE_PIECE, ids, NULL), ERR_FULL);
        store_drop(b);
        store_end(b);
        store_end(other);
        assert_int_equal(bytes_of_files(f) == before, !with_other); /* else it may need them */
        assert_int_equal(store_has(f->s, NULL, &first), 1);
    }
    struct store_gc_result gc = collect(f, &first, 1, &(struct store_gc_options){0});
    assert_int_equal(gc.chunks, 1);
    b = store_begin(f->s);
    assert_int_equal(store_put_pieces(b, data, 20 * STORE_PIECE, ids, NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, data, 9000, &again, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    reopen(f);
    for (int i = 0; i < 20; i++)
        assert_int_equal(store_has(f->s, NULL, &ids[i]), 1);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    free(data);
}

/* The next sync has nothing of the dropped pack to wait for. */
static void test_sync_after_a_drop(void **state)
{
    struct fixture *f = *state;
    struct chunk_id id, dropped;
    struct store_batch *b = store_begin(f->s);
    char *data = noise(1 << 20, 12);
    put(b, NULL, 0, "the secret of the dead");
    assert_int_equal(store_put(b, NULL, 0, data, 500000, &id, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    store_close(f->s);
    open_with(f, &(struct store_options){.quota = 1 << 20});
    b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, data + 500000, 1000, &dropped, NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, data, 1 << 20, &dropped, NULL), ERR_FULL);
    store_drop(b);
    store_end(b);
    b = store_begin(f->s);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    struct store_gc_result r = collect(f, &id, 1, &(struct store_gc_options){.exact = 1});
    assert_int_equal(r.chunks, 1);
    assert_false(holds_bytes(f, "the secret of the dead"));
    free(data);
}

static void test_full_disk(void **state)
{
    struct fixture *f = *state;
    struct rlimit old, small = {100000, 100000};
    getrlimit(RLIMIT_FSIZE, &old);
    small.rlim_max = old.rlim_max;
    signal(SIGXFSZ, SIG_IGN);
    struct store_batch *b = store_begin(f->s);
    char *data = noise(1 << 20, 7);
    struct chunk_id ids[40], id;
    struct err e = {0};
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &small), 0);
    int n = 0, r = 0;
    while (n < 40 && (r = store_put(b, NULL, 0, data + n * 9000, 9000, &ids[n], &e)) == 0)
        n++;
    assert_int_equal(r, ERR_FULL);
    assert_int_equal(n, 11);
    assert_int_equal(store_put_pieces(b, data, 8 * STORE_PIECE, ids + 20, NULL), ERR_FULL);
    assert_int_equal(store_sync(b, NULL), 0);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &old), 0);
    assert_int_equal(store_put(b, NULL, 0, data + 500000, 9000, &id, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    for (int round = 0; round < 2; round++) {
        for (int i = 0; i < n; i++)
            assert_int_equal(store_has(f->s, NULL, &ids[i]), 1);
        assert_int_equal(store_has(f->s, NULL, &id), 1);
        assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
        reopen(f);
    }
    free(data);
}

static void test_many_packs(void **state)
{
    struct fixture *f = *state;
    store_close(f->s);
    open_with(f, &(struct store_options){.pack_bytes = 40000});
    struct store_batch *b = store_begin(f->s);
    char *data = noise(400000, 8);
    struct chunk_id ids[40];
    for (int i = 0; i < 40; i++)
        assert_int_equal(store_put(b, NULL, 0, data + i * 10000, 10000, &ids[i], NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    struct store_usage u;
    store_usage(f->s, &u);
    assert_true(u.packs >= 10 && u.chunks == 40);
    reopen(f);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    for (int i = 0; i < 40; i++)
        assert_int_equal(store_has(f->s, NULL, &ids[i]), 1);
    free(data);
}

/* ---- several processes and threads ---- */

static void test_one_writer(void **state)
{
    struct fixture *f = *state;
    struct store_batch *b = store_begin(f->s);
    struct chunk_id id = put(b, NULL, 0, "seen by readers"), other;
    struct store *second;
    struct err e = {0};
    char pid[32];
    assert_int_equal(store_open(f->path, &plain, &second, &e), ERR_BUSY);
    snprintf(pid, sizeof pid, "process %d;", (int)getpid());
    assert_non_null(strstr(e.msg, pid));
    struct store_options reader = {.read_only = 1};
    assert_int_equal(store_open(f->path, &reader, &second, &e), 0);
    expect(second, &id, "seen by readers", 0);
    struct store_batch *theirs = store_begin(second);
    assert_int_equal(store_put(theirs, NULL, 0, "x", 1, &other, &e), ERR_DENIED);
    struct store_gc_result r;
    assert_int_equal(
        store_gc(second, &(struct store_gc_options){0}, visit_roots, &(struct roots){0}, &r, NULL),
        ERR_DENIED);
    store_end(theirs);
    store_close(second);
    store_end(b);
    struct stat st;
    assert_int_equal(stat(f->path, &st), 0);
    assert_int_equal(st.st_mode & 0777, 0700);
}

struct worker {
    struct fixture *f;
    int number, rounds;
    struct chunk_id last;
};

static void *work(void *arg)
{
    struct worker *w = arg;
    for (int i = 0; i < w->rounds; i++) {
        char text[64];
        struct store_batch *b = store_begin(w->f->s);
        struct chunk_id shared, own;
        snprintf(text, sizeof text, "round %d", i);
        shared = put(b, NULL, 0, text);
        snprintf(text, sizeof text, "thread %d round %d", w->number, i);
        own = put(b, &shared, 1, text);
        if (store_sync(b, NULL) < 0)
            abort();
        expect(w->f->s, &own, text, 1);
        w->last = own;
        store_end(b);
    }
    return NULL;
}

static void test_threads(void **state)
{
    struct fixture *f = *state;
    struct worker workers[4];
    pthread_t threads[4];
    for (int i = 0; i < 4; i++) {
        workers[i] = (struct worker){f, i, 60, {{0}}};
        assert_int_equal(pthread_create(&threads[i], NULL, work, &workers[i]), 0);
    }
    for (int i = 0; i < 10; i++)
        collect(f, NULL, 0, &(struct store_gc_options){.exact = 1});
    for (int i = 0; i < 4; i++)
        pthread_join(threads[i], NULL);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
    reopen(f);
    assert_int_equal(store_verify(f->s, &(struct store_check){0}, NULL), 0);
}

static void test_undo_logs_take_budget_but_refuse_no_save(void **state)
{
    const struct fixture *f = *state;
    const char *const sizes[] = {"100", "200", "damaged"};
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++) {
        autofree char *cell = xasprintf("%s/undo/lineage%zu/cell", f->path, i);
        autofree char *file = xasprintf("%s/.bytes", cell);
        assert_int_equal(fs_mkdirs(cell, 0700, NULL), 0);
        assert_int_equal(fs_write_path(file, sizes[i], strlen(sizes[i]), 0600, NULL), 0);
    }
    struct space space = {.undo = cache_space_undo_used(f->path)};
    struct allowance a = space_allowance(&space, 1000);
    assert_int_equal(a.budget, 700);
    assert_int_equal(a.undo_budget, 500);
    assert_int_equal(a.ceiling, 1500);
}

/* The allowance dates from when the volume had far more free space: other files have grown. */
static void test_batch_stops_at_the_margin(void **state)
{
    struct fixture *f = *state;
    static uint32_t piece[STORE_PIECE / sizeof(uint32_t)];
    struct space before = {.capacity = SPACE_UNLIMITED, .free = SPACE_UNLIMITED};
    struct allowance a = space_allowance(&before, SPACE_AUTO);
    struct chunk_id id;
    int rc = 0;
    a.small = 0;
    store_set_ceiling(f->s, &a);
    struct store_batch *b = store_begin(f->s);
    for (piece[0] = 0; piece[0] < store_pieces(2 << 20) && rc == 0; piece[0]++)
        rc = store_put_pieces(b, piece, sizeof piece, &id, NULL);
    store_end(b);
    assert_int_equal(rc, ERR_FULL);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ids),
        cmocka_unit_test(test_plain_blake3_equals_the_library),
        T(test_put_get),
        T(test_compresses),
        T(test_pieces),
        T(test_gc),
        T(test_gc_short_pieces),
        T(test_gc_leaves_mostly_live_packs),
        T(test_cold_pieces_are_compressed),
        T(test_cold_noise_stays_mappable),
        T(test_quota),
        T(test_batch_stops_at_the_margin),
        T(test_undo_logs_take_budget_but_refuse_no_save),
        T(test_dropped_batch),
        T(test_sync_after_a_drop),
        T(test_full_disk),
        T(test_many_packs),
        T(test_one_writer),
        T(test_threads),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
