/* The state tree: images put into a store and made again, what versions share, what damage costs.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "state/tree.h"

/* ---- a store ---- */

struct fixture {
    char path[64];
    struct store *s;
};

static int setup(void **state)
{
    struct fixture *f = xcalloc(1, sizeof *f);
    struct err e = {0};
    snprintf(f->path, sizeof f->path, "/tmp/reitos-tree-XXXXXX");
    assert_non_null(mkdtemp(f->path));
    if (store_open(f->path, &(struct store_options){0}, &f->s, &e) < 0)
        fail_msg("%s", e.msg);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    struct fs_root top;
    store_close(f->s);
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, f->path + 5, NULL), 0);
    fs_root_close(&top);
    free(f);
    return 0;
}

static uint64_t chunks(const struct fixture *f)
{
    struct store_usage u;
    store_usage(f->s, &u);
    return u.chunks;
}

static uint64_t bytes(const struct fixture *f)
{
    struct store_usage u;
    store_usage(f->s, &u);
    return u.bytes;
}

/* Changes one byte where the pack holds these bytes. */
static void damage(const struct fixture *f, const void *what, size_t len)
{
    char path[128];
    struct stat st;
    snprintf(path, sizeof path, "%s/packs/0000000001.pack", f->path);
    autofd int fd = open(path, O_RDWR);
    assert_true(fd >= 0 && fstat(fd, &st) == 0);
    char *p = mmap(NULL, (size_t)st.st_size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    assert_true(p != MAP_FAILED);
    char *at = memmem(p, (size_t)st.st_size, what, len);
    assert_non_null(at);
    at[len / 2] ^= 1;
    munmap(p, (size_t)st.st_size);
}

/* ---- images ---- */

static struct slice text(const char *s)
{
    return (struct slice){s, strlen(s)};
}

/* Bytes that do not compress, the same for the same seed. */
static void noise(void *to, size_t len, uint32_t seed)
{
    uint64_t x = seed * 2654435761u + 1;
    for (size_t i = 0; i < len; i++) {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        ((char *)to)[i] = (char)(x >> 32);
    }
}

/* An image that is being made: segments whose `offset` is one in `records`, buffers in `big`. */
struct sketch {
    struct state_seg *segs;
    uint32_t nsegs;
    struct state_buffer buffers[8];
    const void *big[8];
    uint32_t nbuffers;
    struct buf records;
};

static void sketch_free(struct sketch *k)
{
    free(k->segs);
    buf_free(&k->records);
}

#define SKETCH                               \
    {                                        \
        .records = BUF_INIT((size_t)1 << 30) \
    }

/* A name whose value is these bytes, or with NULL a list of the buffers and imports it has. */
static struct state_seg *add(struct sketch *k, const char *name, const void *data, size_t len)
{
    uint8_t head[1 + STATE_VARINT_MAX] = {SOP_BYTES};
    size_t n = 1 + state_varint_put(head + 1, len);
    k->segs = xrealloc(k->segs, (k->nsegs + 1) * sizeof *k->segs);
    struct state_seg *s = &k->segs[k->nsegs];
    *s = (struct state_seg){.kind = STATE_SEG_NAME,
                            .name = text(name),
                            .type = text("bytes"),
                            .offset = k->records.len,
                            .len = n + len,
                            .objects = 1,
                            .order = k->nsegs++,
                            .opener = STATE_NO_OPENER};
    assert_int_equal(buf_append(&k->records, head, n), 0);
    assert_int_equal(buf_append(&k->records, data, len), 0);
    return s;
}

static struct state_seg *add_noise(struct sketch *k, const char *name, size_t len, uint32_t seed)
{
    autofree char *p = xmalloc(len);
    noise(p, len, seed);
    return add(k, name, p, len);
}

/* Gives a segment other records. */
static void records(struct sketch *k, struct state_seg *s, const void *data, size_t len,
                    uint64_t objects)
{
    s->offset = k->records.len;
    s->len = len;
    s->objects = objects;
    assert_int_equal(buf_append(&k->records, data, len), 0);
}

static uint32_t add_buffer(struct sketch *k, const void *data, size_t len)
{
    k->big[k->nbuffers] = data;
    k->buffers[k->nbuffers].len = len;
    return k->nbuffers++;
}

static void append_zeros(struct buf *out, size_t n)
{
    char *room;
    assert_int_equal(buf_reserve(out, n, &room), 0);
    memset(room, 0, n);
    out->len += n;
}

/* Lays it out as an encoder does. */
static void build(const struct sketch *k, struct buf *out)
{
    static const struct state_lib libs[] = {{{"python", 6}, {"3.11.2", 6}},
                                            {{"numpy", 5}, {"1.24", 4}}};
    autofree struct state_seg *segs = xcalloc(k->nsegs, sizeof *segs);
    struct state_buffer buffers[COUNTOF(k->buffers)];
    autobuf struct buf toc = BUF_INIT(1 << 28);
    append_zeros(out, STATE_HEAD);
    for (uint32_t i = 0; i < k->nsegs; i++) {
        segs[i] = k->segs[i];
        segs[i].offset = segs[i].kind == STATE_SEG_MISSING ? STATE_HEAD : out->len;
        assert_int_equal(buf_append(out, k->records.data + k->segs[i].offset, segs[i].len), 0);
    }
    for (uint32_t i = 0; i < k->nbuffers; i++) {
        append_zeros(out, (STATE_PAGE - out->len % STATE_PAGE) % STATE_PAGE);
        buffers[i] = (struct state_buffer){.offset = out->len, .len = k->buffers[i].len};
        assert_int_equal(buf_append(out, k->big[i], buffers[i].len), 0);
    }
    assert_int_equal(
        state_toc_write(&toc, segs, k->nsegs, buffers, k->nbuffers, libs, COUNTOF(libs)), 0);
    state_head_write((uint8_t *)out->data, out->len + toc.len, out->len, toc.len);
    assert_int_equal(buf_append(out, toc.data, toc.len), 0);
}

/* ---- putting and writing ---- */

static int try_put(struct fixture *f, const struct buf *image, struct chunk_id *ret, struct err *e)
{
    struct state_image *img;
    assert_int_equal(state_image_open(image->data, image->len, &img, e), 0);
    struct store_batch *b = store_begin(f->s);
    int r = state_tree_put_streamed(b, img, NULL, NULL, NULL, NULL, ret, e);
    store_end(b);
    state_image_close(img);
    return r;
}

static struct chunk_id put(struct fixture *f, const struct buf *image)
{
    struct chunk_id id = {0};
    struct err e = {0};
    if (try_put(f, image, &id, &e) < 0)
        fail_msg("%s", e.msg);
    return id;
}

static struct chunk_id put_sketch(struct fixture *f, const struct sketch *k)
{
    autobuf struct buf image = BUF_INIT((size_t)1 << 30);
    build(k, &image);
    return put(f, &image);
}

static int try_write(struct fixture *f, const struct chunk_id *id, struct buf *out, struct err *e)
{
    autofd int fd = memfd_create("image", MFD_CLOEXEC);
    assert_true(fd >= 0);
    int r = state_tree_map(f->s, id, NULL, fd, NULL, e);
    assert_true(lseek(fd, 0, SEEK_SET) == 0);
    return r < 0 ? r : fs_read_fd(fd, (size_t)1 << 30, out, e);
}

/* The image of a tree; what it holds is well-formed, whatever is missing. */
static struct state_image *written(struct fixture *f, const struct chunk_id *id, struct buf *out)
{
    struct state_image *img = NULL;
    struct err e = {0};
    buf_clear(out);
    if (try_write(f, id, out, &e) < 0 || state_image_open(out->data, out->len, &img, &e) < 0)
        fail_msg("%s", e.msg);
    for (uint32_t i = 0; i < state_image_segs(img); i++)
        if (state_image_check(img, i, &e) < 0)
            fail_msg("segment %u: %s", i, e.msg);
    return img;
}

static const struct state_seg *named(const struct state_image *img, const char *name)
{
    for (uint32_t i = 0; i < state_image_segs(img); i++) {
        const struct state_seg *s = state_image_seg(img, i);
        if (s->name.len == strlen(name) && memcmp(s->name.data, name, s->name.len) == 0)
            return s;
    }
    fail_msg("no name %s", name);
    return NULL;
}

static void expect_missing(const struct state_image *img, const char *name, const char *reason)
{
    const struct state_seg *s = named(img, name);
    assert_int_equal(s->kind, STATE_SEG_MISSING);
    assert_int_equal(s->len, 0);
    if (!memmem(s->reason.data, s->reason.len, reason, strlen(reason)))
        fail_msg("%s: %.*s", name, (int)s->reason.len, (const char *)s->reason.data);
}

static void expect_whole(const struct state_image *img, const struct sketch *k, const char *name)
{
    const struct state_seg *s = named(img, name);
    assert_int_equal(s->kind, STATE_SEG_NAME);
    for (uint32_t i = 0; i < k->nsegs; i++) {
        if (strcmp(k->segs[i].name.data, name) != 0)
            continue;
        assert_int_equal(s->len, k->segs[i].len);
        assert_memory_equal(state_image_bytes(img) + s->offset, k->records.data + k->segs[i].offset,
                            s->len);
    }
}

/* ---- a namespace with everything in it ---- */

/* f is written in the middle of `handlers` and g in that of f; b shares objects with a; w shares
 * the buffer of v. */
static const uint32_t of_handlers[] = {1}, of_f[] = {2}, of_b[] = {3}, buffer0[] = {0, 1},
                      buffer1[] = {1};

static void everything(struct sketch *k, const char *big, size_t len)
{
    static const uint8_t one_import[] = {SOP_LIST, 1, SOP_XREF, 0, 0};
    static const uint8_t two_buffers[] = {SOP_LIST, 2, SOP_BIGBYTES, 0, SOP_BIGBYTES, 1};
    static const uint8_t one_buffer[] = {SOP_LIST, 1, SOP_BIGBYTES, 0};
    add_buffer(k, big, len);
    add_buffer(k, big, len); /* equal, and another object */
    struct state_seg *s = add(k, "handlers", NULL, 0);
    records(k, s, one_import, sizeof one_import, 1);
    s->order = 2;
    s->imports = of_handlers;
    s->nimports = 1;
    s = add(k, "f", NULL, 0);
    records(k, s, one_import, sizeof one_import, 1);
    s->order = 0;
    s->opener = 0;
    s->imports = of_f;
    s->nimports = 1;
    s = add_noise(k, "g", 5000, 1);
    s->order = 1;
    s->opener = 1;
    add_noise(k, "a", 300, 2);
    s = add(k, "b", NULL, 0);
    records(k, s, one_import, sizeof one_import, 1);
    s->imports = of_b;
    s->nimports = 1;
    s = add(k, "v", NULL, 0);
    records(k, s, two_buffers, sizeof two_buffers, 3);
    s->buffers = buffer0;
    s->nbuffers = 2;
    s = add(k, "w", NULL, 0);
    records(k, s, one_buffer, sizeof one_buffer, 2);
    s->buffers = buffer1;
    s->nbuffers = 1;
    add(k, "\xc3\xa9t\xc3\xa9", "warm", 4);
    s = add_noise(k, "", 700, 3);
    s->kind = STATE_SEG_AMBIENT;
    s = add(k, "z", NULL, 0);
    s->kind = STATE_SEG_MISSING;
    s->len = s->objects = 0;
    s->reason = text("z: socket");
}

static void test_round_trip(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    autofree char *big = xmalloc((size_t)5 << 20);
    noise(big, (size_t)5 << 20, 7);
    everything(&k, big, ((size_t)5 << 20) - 11);
    autobuf struct buf image = BUF_INIT((size_t)1 << 28), back = BUF_INIT((size_t)1 << 28);
    build(&k, &image);
    struct chunk_id id = put(f, &image), again;
    struct state_image *img = written(f, &id, &back);
    state_image_close(img);
    assert_int_equal(back.len, image.len);
    assert_memory_equal(back.data, image.data, image.len);
    uint64_t had = bytes(f);
    again = put(f, &back);
    assert_true(chunk_id_equal(&id, &again));
    assert_true(bytes(f) == had);
    /* two equal buffers are stored once */
    assert_true(had < ((size_t)5 << 20) + (256 << 10));
    sketch_free(&k);
}

static void test_nothing(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    autobuf struct buf back = BUF_INIT(1 << 20);
    struct chunk_id id = put_sketch(f, &k);
    struct state_image *img = written(f, &id, &back);
    assert_int_equal(state_image_segs(img), 0);
    assert_int_equal(state_image_libs(img), 2);
    assert_memory_equal(state_image_lib(img, 1)->version.data, "1.24", 4);
    state_image_close(img);
}

/* Lengths around those at which the shape of a tree changes. */
static void test_lengths(void **state)
{
    struct fixture *f = *state;
    static const size_t lens[] = {0,
                                  1,
                                  STORE_PIECE - 1,
                                  STORE_PIECE,
                                  STORE_PIECE + 1,
                                  128 * STORE_PIECE,
                                  128 * STORE_PIECE + 1};
    static const size_t small[] = {0, 100, 125, 126, 127, 128, 4096, 70000, 3000000};
    static const uint32_t all[] = {0, 1, 2, 3, 4, 5, 6};
    struct sketch k = SKETCH;
    autofree char *big = xmalloc(129 * STORE_PIECE);
    noise(big, 129 * STORE_PIECE, 1);
    for (size_t i = 0; i < COUNTOF(lens); i++)
        add_buffer(&k, big, lens[i]);
    struct state_seg *s = add(&k, "buffers", NULL, 0);
    s->buffers = all;
    s->nbuffers = COUNTOF(all);
    char names[COUNTOF(small)][8];
    for (size_t i = 0; i < COUNTOF(small); i++) {
        snprintf(names[i], sizeof names[i], "x%zu", i);
        add(&k, names[i], big, small[i]);
    }
    autobuf struct buf image = BUF_INIT((size_t)1 << 28), back = BUF_INIT((size_t)1 << 28);
    build(&k, &image);
    struct chunk_id id = put(f, &image);
    state_image_close(written(f, &id, &back));
    assert_int_equal(back.len, image.len);
    assert_memory_equal(back.data, image.data, image.len);
    sketch_free(&k);
}

/* ---- sharing ---- */

static void test_one_of_twenty(void **state)
{
    struct fixture *f = *state;
    char names[20][8];
    for (int round = 0; round < 3; round++) {
        struct sketch k = SKETCH;
        uint64_t had = chunks(f), used = bytes(f);
        for (uint32_t i = 0; i < 20; i++) {
            snprintf(names[i], sizeof names[i], "name%u", i);
            add_noise(&k, names[i], i < 15 ? 20 : 2000, i == 7 || i == 17 ? i + 100 * round : i);
        }
        put_sketch(f, &k);
        if (round > 0) { /* the long one, at most two pages, the root */
            assert_in_range(chunks(f) - had, 3, 4);
            assert_in_range(bytes(f) - used, 2000, 8000);
        }
        sketch_free(&k);
    }
}

/* One element of a large list changes, grows, comes or goes. */
static void test_large_records(void **state)
{
    struct fixture *f = *state;
    size_t len = (size_t)8 << 20, at = 5000000;
    autofree char *p = xmalloc(len + 100);
    noise(p, len, 3);
    for (int step = 0; step < 4; step++) {
        struct sketch k = SKETCH;
        uint64_t used = bytes(f);
        if (step == 1) {
            p[at] ^= 1;
        } else if (step == 2) {
            memmove(p + at + 100, p + at, len - at);
            len += 100;
        } else if (step == 3) {
            memmove(p + 1000, p + 1033, len - 1033);
            len -= 33;
        }
        add(&k, "x", p, len);
        add(&k, "y", "hello", 5);
        autobuf struct buf image = BUF_INIT((size_t)1 << 28), back = BUF_INIT((size_t)1 << 28);
        build(&k, &image);
        struct chunk_id id = put(f, &image);
        state_image_close(written(f, &id, &back));
        assert_memory_equal(back.data, image.data, image.len);
        if (step > 0) /* one or two chunks of at most 64 KiB, and lists */
            assert_in_range(bytes(f) - used, 1000, 150000);
        sketch_free(&k);
    }
}

/* Each cell adds a little to the history of the notebook. */
static void test_ambient_records(void **state)
{
    struct fixture *f = *state;
    size_t len = 200000;
    autofree char *p = xmalloc(len + 200);
    noise(p, len + 200, 5);
    for (int step = 0; step < 3; step++) {
        struct sketch k = SKETCH;
        uint64_t used = bytes(f);
        add(&k, "", p, len + 100 * (size_t)step)->kind = STATE_SEG_AMBIENT;
        autobuf struct buf image = BUF_INIT((size_t)1 << 28), back = BUF_INIT((size_t)1 << 28);
        build(&k, &image);
        struct chunk_id id = put(f, &image);
        state_image_close(written(f, &id, &back));
        assert_memory_equal(back.data, image.data, image.len);
        if (step > 0) /* its first and last chunk of at most 8 KiB, and lists */
            assert_in_range(bytes(f) - used, 100, 30000);
        sketch_free(&k);
    }
}

static void test_large_buffer(void **state)
{
    struct fixture *f = *state;
    static const uint32_t first[] = {0};
    size_t len = (size_t)64 << 20;
    autofree char *p = xmalloc(len);
    noise(p, len, 9);
    for (int step = 0; step < 3; step++) {
        struct sketch k = SKETCH;
        uint64_t used = bytes(f), had = chunks(f);
        p[40000000] ^= (char)(step == 2);
        add_buffer(&k, p, len);
        struct state_seg *s = add(&k, "x", NULL, 0);
        s->buffers = first;
        s->nbuffers = 1;
        put_sketch(f, &k);
        if (step == 1)
            assert_true(bytes(f) == used);
        if (step == 2) {
            assert_int_equal(chunks(f) - had, 5); /* piece, two levels, page, root */
            assert_in_range(bytes(f) - used, STORE_PIECE, 64 << 10);
        }
        sketch_free(&k);
    }
}

/* Names come and go: the other pages stay as they are, also where names refer to each other. */
static void test_many_names(void **state)
{
    struct fixture *f = *state;
    enum { N = 10000 };
    autofree char(*names)[8] = xcalloc(N + 1, sizeof *names);
    static const uint8_t one_import[] = {SOP_XREF, 0, 0};
    uint64_t had = 0;
    for (int step = 0; step < 3; step++) {
        struct sketch k = SKETCH;
        autofree uint32_t *numbers = xcalloc(N + 1, sizeof *numbers);
        for (uint32_t i = step > 0; i < N + (step > 1); i++) {
            snprintf(names[i], sizeof names[i], "v%u", i);
            struct state_seg *s = add_noise(&k, names[i], 20, i);
            numbers[i] = k.nsegs - 2;
            if (i % 3 != 1 || i < 2)
                continue;
            records(&k, s, one_import, sizeof one_import, 0);
            s->imports = &numbers[i];
            s->nimports = 1;
        }
        autobuf struct buf image = BUF_INIT((size_t)1 << 28), back = BUF_INIT((size_t)1 << 28);
        build(&k, &image);
        struct chunk_id id = put(f, &image);
        if (step > 0)
            assert_in_range(chunks(f) - had, 2, 3);
        else
            assert_in_range(chunks(f), 100, 300);
        had = chunks(f);
        state_image_close(written(f, &id, &back));
        assert_int_equal(back.len, image.len);
        assert_memory_equal(back.data, image.data, image.len);
        sketch_free(&k);
    }
}

/* ---- damage ---- */

static void test_damaged_records(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    autobuf struct buf back = BUF_INIT((size_t)1 << 28);
    autofree char *big = xmalloc((size_t)2 << 20);
    noise(big, (size_t)2 << 20, 7);
    everything(&k, big, (size_t)2 << 20);
    add_noise(&k, "other", 6000, 50);
    struct chunk_id id = put_sketch(f, &k);
    char what[100];
    noise(what, sizeof what, 2); /* of a */
    damage(f, what, sizeof what);
    struct state_image *img = written(f, &id, &back);
    expect_missing(img, "a", "its bytes are damaged: chunk b3-");
    expect_missing(img, "b", "it refers to \"a\", which is missing");
    expect_missing(img, "z", "z: socket");
    static const char *const whole[] = {"handlers",         "f", "g", "v", "w", "other",
                                        "\xc3\xa9t\xc3\xa9"};
    for (size_t i = 0; i < COUNTOF(whole); i++)
        expect_whole(img, &k, whole[i]);
    assert_memory_equal(state_image_bytes(img) + state_image_buffer(img, 0)->offset, big, 2 << 20);
    state_image_close(img);
    /* what was damaged is written anew by the next put */
    struct chunk_id again = put_sketch(f, &k);
    assert_true(chunk_id_equal(&id, &again));
    img = written(f, &id, &back);
    expect_whole(img, &k, "a");
    expect_whole(img, &k, "b");
    state_image_close(img);
    sketch_free(&k);
}

static void test_damaged_buffer(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    autobuf struct buf back = BUF_INIT((size_t)1 << 28);
    autofree char *big = xmalloc((size_t)2 << 20);
    noise(big, (size_t)2 << 20, 7);
    everything(&k, big, (size_t)2 << 20);
    struct chunk_id id = put_sketch(f, &k);
    damage(f, big + 1234567, 64);
    struct state_image *img = written(f, &id, &back);
    expect_missing(img, "v", "its bytes are damaged: chunk ");
    expect_missing(img, "w", "it refers to \"v\", which is missing");
    static const char *const whole[] = {"handlers", "f", "g", "a", "b"};
    for (size_t i = 0; i < COUNTOF(whole); i++)
        expect_whole(img, &k, whole[i]);
    assert_int_equal(state_image_buffers(img), 0);
    state_image_close(img);
    sketch_free(&k);
}

/* g was written in the middle of f, and f in that of handlers: without g both lack something. */
static void test_damaged_in_the_middle(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    autobuf struct buf back = BUF_INIT((size_t)1 << 28);
    char what[100];
    everything(&k, "small", 5);
    struct chunk_id id = put_sketch(f, &k);
    noise(what, sizeof what, 1); /* of g */
    damage(f, what, sizeof what);
    struct state_image *img = written(f, &id, &back);
    expect_missing(img, "g", "its bytes are damaged");
    expect_missing(img, "f", "it refers to \"g\"");
    expect_missing(img, "handlers", "it refers to \"f\"");
    expect_whole(img, &k, "a");
    state_image_close(img);
    sketch_free(&k);
}

static void test_damaged_page(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    char names[500][8];
    autobuf struct buf back = BUF_INIT((size_t)1 << 28);
    for (uint32_t i = 0; i < COUNTOF(names); i++) {
        snprintf(names[i], sizeof names[i], "v%u", i);
        add_noise(&k, names[i], 300, i);
    }
    struct chunk_id id = put_sketch(f, &k);
    struct chunk root;
    assert_int_equal(store_get(f->s, &id, &root, NULL), 0);
    assert_true(root.nrefs > 2);
    struct store_batch *b = store_begin(f->s);
    root.refs[1].b[5] ^= 1; /* the id of a page that is not there */
    assert_int_equal(store_put(b, root.refs, root.nrefs, root.data, root.len, &id, NULL), 0);
    struct state_image *img = written(f, &id, &back);
    const struct state_seg *lost = NULL;
    uint32_t n = state_image_segs(img);
    for (uint32_t i = 0; i < n; i++)
        if (state_image_seg(img, i)->kind == STATE_SEG_MISSING)
            lost = state_image_seg(img, i);
    assert_non_null(lost);
    autofree char *called = xasprintf("(%u names)", (unsigned)(COUNTOF(names) - (n - 1)));
    expect_missing(img, called, "is missing: chunk ");
    state_image_close(img);
    for (size_t i = 0; i < root.nrefs; i++) /* and no page at all */
        root.refs[i].b[5] ^= 3;
    assert_int_equal(store_put(b, root.refs, root.nrefs, root.data, root.len, &id, NULL), 0);
    struct err e = {0};
    assert_int_equal(try_write(f, &id, &back, &e), ERR_NOT_FOUND);
    store_end(b);
    chunk_free(&root);
    sketch_free(&k);
}

/* ---- what others may have written ---- */

/* A tree of one page with this text and the references: 0 a chunk "hello", 1 a piece, 2 a list of
 * the first twice, 3 one that is not there, 4 a list of one. */
static struct chunk_id forge(struct fixture *f, const char *page, const char *root)
{
    struct chunk_id refs[5], id;
    autofree char *piece = xcalloc(STORE_PIECE, 1);
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, "hello", 5, &refs[0], NULL), 0);
    assert_int_equal(store_put_pieces(b, piece, STORE_PIECE, &refs[1], NULL), 0);
    refs[3] = refs[2] = refs[0];
    assert_int_equal(
        store_put(b, (struct chunk_id[]){refs[0], refs[0]}, 2, NULL, 0, &refs[2], NULL), 0);
    refs[3].b[9] ^= 1;
    assert_int_equal(store_put(b, &refs[0], 1, NULL, 0, &refs[4], NULL), 0);
    assert_int_equal(store_put(b, refs, 5, page, strlen(page), &id, NULL), 0);
    assert_int_equal(store_put(b, &id, 1, root, strlen(root), &id, NULL), 0);
    store_end(b);
    return id;
}

#define ROOT "{\"format\":1,\"libraries\":[],\"pages\":[1]}"
#define ROOT2 "{\"format\":1,\"libraries\":[],\"pages\":[2]}"

static void test_entries(void **state)
{
    struct fixture *f = *state;
    static const struct {
        const char *entry, *reason; /* NULL: whole */
    } cases[] = {
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\"", NULL},
        {"\"type\":\"\",\"objects\":1,\"len\":5,\"ref\":0", NULL},
        {"\"type\":\"\",\"objects\":1,\"len\":10,\"ref\":2", NULL},
        {"\"type\":\"\",\"objects\":1,\"len\":9,\"ref\":2", "data is malformed: chunk "},
        {"\"type\":\"\",\"objects\":1,\"len\":11,\"ref\":2", "data is malformed"},
        {"\"type\":\"\",\"objects\":1,\"len\":5,\"ref\":4", "data is malformed"},
        {"\"type\":\"\",\"objects\":1,\"len\":5,\"ref\":3", "is missing: chunk "},
        {"\"type\":\"\",\"objects\":1,\"len\":5,\"ref\":5", "malformed"},
        {"\"type\":\"\",\"objects\":1,\"len\":5,\"ref\":-1", "malformed"},
        {"\"type\":\"\",\"objects\":1,\"len\":5", "malformed"},
        {"\"type\":\"\",\"objects\":6,\"len\":5,\"ref\":0", "malformed"},
        {"\"type\":\"\",\"objects\":-1,\"len\":5,\"ref\":0", "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"A\"", "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":7", "malformed"},
        {"\"type\":3,\"objects\":0,\"inline\":\"AA==\"", "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"opener\":\"x\"", "nested in itself"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"opener\":\"y\"", NULL},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"opener\":7", "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"imports\":[\"x\"]", NULL},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"imports\":[\"y\"]",
         "\"y\", which is missing"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"imports\":[[\"x\"]]",
         "\"x\", which is missing"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"imports\":[[]]", "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":0}]", NULL},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":32768,\"ref\":1}]",
         NULL},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":32769,\"ref\":1}]",
         "data is malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":10,\"ref\":2}]",
         "data is malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":17592186044417,"
         "\"ref\":1}]",
         "malformed"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"of\":\"x\",\"index\":0}]",
         "\"x\", which"},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":0},{\"of\":\"x\","
         "\"index\":0}]",
         NULL},
        {"\"type\":\"\",\"objects\":0,\"inline\":\"AA==\",\"buffers\":[{\"len\":0},{\"of\":\"x\","
         "\"index\":2}]",
         "\"x\", which"},
        {"\"type\":\"\",\"objects\":1e400,\"inline\":\"AA==\"", "malformed"},
    };
    autobuf struct buf back = BUF_INIT(1 << 20);
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        autofree char *page =
            xasprintf("{\"names\":[{\"name\":\"x\",\"kind\":1,%s}]}", cases[i].entry);
        struct chunk_id id = forge(f, page, ROOT);
        struct state_image *img = NULL;
        struct err e = {0};
        buf_clear(&back);
        if (try_write(f, &id, &back, &e) < 0 || state_image_open(back.data, back.len, &img, &e) < 0)
            fail_msg("%s: %s", page, e.msg);
        assert_int_equal(state_image_segs(img), 1);
        if (cases[i].reason)
            expect_missing(img, "x", cases[i].reason);
        else if (named(img, "x")->kind != STATE_SEG_NAME)
            fail_msg("%s: %.*s", page, (int)named(img, "x")->reason.len,
                     (const char *)named(img, "x")->reason.data);
        state_image_close(img);
    }
}

static void test_pages(void **state)
{
    struct fixture *f = *state;
    static const struct {
        const char *page, *root;
        int code;
    } cases[] = {
        {"{\"names\":[{\"name\":\"x\",\"kind\":3,\"type\":\"\",\"reason\":\"\"}]}", ROOT, 0},
        {"{\"names\":[{\"name\":\"x\",\"kind\":3,\"type\":\"\",\"reason\":\"\"}]}", ROOT2,
         ERR_PARSE},
        {"{\"names\":[{\"name\":\"x\",\"kind\":3,\"type\":\"\"}]}", ROOT, ERR_PARSE},
        {"{\"names\":[{\"name\":\"x\",\"kind\":4,\"type\":\"\",\"reason\":\"\"}]}", ROOT,
         ERR_PARSE},
        {"{\"names\":[{\"name\":7,\"kind\":3,\"type\":\"\",\"reason\":\"\"}]}", ROOT, ERR_PARSE},
        {"{\"names\":[7]}", ROOT, ERR_PARSE},
        {"{\"names\":7}", ROOT, ERR_PARSE},
        {"[]", ROOT, ERR_PARSE},
        {"", ROOT, ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":1,\"libraries\":[],\"pages\":[0]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":1,\"libraries\":[],\"pages\":[]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":1,\"libraries\":[],\"pages\":[1048577]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":1,\"pages\":[1]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":1,\"libraries\":[[\"a\"]],\"pages\":[1]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":0,\"libraries\":[],\"pages\":[1]}", ERR_PARSE},
        {"{\"names\":[]}", "{\"format\":2}", ERR_UNSUPPORTED},
        {"{\"names\":[]}", "", ERR_PARSE},
    };
    autobuf struct buf back = BUF_INIT(1 << 20);
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        struct chunk_id id = forge(f, cases[i].page, cases[i].root);
        struct err e = {0};
        char name[CHUNK_ID_TEXT];
        buf_clear(&back);
        int r = try_write(f, &id, &back, &e);
        if (r != cases[i].code)
            fail_msg("%s %s: %d %s", cases[i].page, cases[i].root, r, e.msg);
        if (r < 0)
            assert_non_null(strstr(e.msg, chunk_id_text(&id, name)));
    }
}

/* Names that are there twice, and openers in a circle, cost those alone. */
static void test_strange_names(void **state)
{
    struct fixture *f = *state;
#define REST "\"kind\":1,\"type\":\"\",\"objects\":0,\"inline\":\"AA==\""
    static const char page[] =
        "{\"names\":[{\"name\":\"x\"," REST "},{\"name\":\"x\"," REST "},{\"name\":\"y\"," REST
        ",\"imports\":[\"x\"]},{\"name\":\"c\"," REST ",\"opener\":\"d\"},{\"name\":\"d\"," REST
        ",\"opener\":\"c\"},{\"name\":\"e\"," REST
        ",\"opener\":\"d\"},{\"name\":\"a\\u0000b\"," REST "},{\"name\":\"ok\"," REST
        ",\"imports\":[\"a\\u0000b\"]}]}";
    struct chunk_id id = forge(f, page, "{\"format\":1,\"libraries\":[],\"pages\":[8]}");
    autobuf struct buf back = BUF_INIT(1 << 20);
    struct state_image *img = written(f, &id, &back);
    assert_int_equal(state_image_segs(img), 8);
    expect_missing(img, "x", "it is listed twice");
    expect_missing(img, "y", "it refers to \"x\"");
    expect_missing(img, "c", "nested in itself");
    expect_missing(img, "d", "nested in itself");
    expect_missing(img, "e", "nested in itself");
    assert_int_equal(named(img, "ok")->kind, STATE_SEG_NAME);
    state_image_close(img);
}

/* ---- images that are refused, names that are no text ---- */

static void test_refused(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    struct chunk_id id;
    struct err e = {0};
    static const uint32_t overlapping[] = {0};
    autobuf struct buf image = BUF_INIT(1 << 26);
    add_noise(&k, "x", 10, 1);
    add_noise(&k, "x", 10, 2);
    build(&k, &image);
    assert_int_equal(try_put(f, &image, &id, &e), ERR_INVALID);
    assert_non_null(strstr(e.msg, "\"x\" twice"));
    /* two segments of an image in the same bytes */
    struct state_seg segs[2] = {k.segs[0], k.segs[0]};
    struct state_buffer buffer = {.offset = STATE_PAGE, .len = 10};
    autobuf struct buf toc = BUF_INIT(1 << 20);
    segs[1].name = text("y");
    segs[0].offset = segs[1].offset = STATE_HEAD;
    segs[0].buffers = overlapping;
    segs[0].nbuffers = 1;
    segs[0].len = segs[1].len = STATE_PAGE - STATE_HEAD + 10;
    buf_clear(&image);
    append_zeros(&image, STATE_PAGE + 10);
    assert_int_equal(state_toc_write(&toc, segs, 2, &buffer, 1, NULL, 0), 0);
    state_head_write((uint8_t *)image.data, image.len + toc.len, image.len, toc.len);
    assert_int_equal(buf_append(&image, toc.data, toc.len), 0);
    assert_int_equal(try_put(f, &image, &id, &e), ERR_INVALID);
    assert_non_null(strstr(e.msg, "overlap"));
    sketch_free(&k);
}

static void test_no_text(void **state)
{
    struct fixture *f = *state;
    struct sketch k = SKETCH;
    static const uint8_t one_import[] = {SOP_XREF, 0, 0};
    static const uint32_t first[] = {0};
    autobuf struct buf back = BUF_INIT(1 << 26);
    autofree char *longest = xcalloc((64 << 10) + 2, 1), *worst = xcalloc((64 << 10) + 1, 1);
    memset(longest, 'n', (64 << 10) + 1);
    memset(worst, '\xff', 64 << 10); /* each byte becomes three */
    add_noise(&k, "a\xff", 10, 1);
    struct state_seg *s = add_noise(&k, "b", 10, 2);
    records(&k, s, one_import, sizeof one_import, 0);
    s->imports = first;
    s->nimports = 1;
    add_noise(&k, longest, 10, 3);
    s = add_noise(&k, longest + 1, 10, 3);
    s->type = (struct slice){worst, 5000};
    add_noise(&k, worst, 10, 4);
    s = add_noise(&k, "x", 10, 3);
    s->name = (struct slice){"\0\"\\\n", 4};
    struct chunk_id id = put_sketch(f, &k);
    struct state_image *img = written(f, &id, &back);
    expect_missing(img, "a\xef\xbf\xbd", "its name is no text");
    expect_missing(img, "b", "it refers to \"a\xef\xbf\xbd\", which is missing");
    assert_int_equal(state_image_segs(img), k.nsegs);
    assert_int_equal(state_image_seg(img, 0)->name.len, 64 << 10);
    assert_int_equal(state_image_seg(img, 0)->type.len, 3 * 4096);
    assert_int_equal(state_image_seg(img, 5)->name.len, 3 * 64 << 10);
    assert_memory_equal(state_image_seg(img, 1)->name.data, "\0\"\\\n", 4);
    state_image_close(img);
    sketch_free(&k);
}

/* ---- names ---- */

static const struct state_tree_name *listed(const struct state_tree_names *l, const char *name)
{
    for (size_t i = 0; i < l->n; i++)
        if (strcmp(l->list[i].name, name) == 0)
            return &l->list[i];
    fail_msg("no name %s", name);
    return NULL;
}

static void test_names(void **state)
{
    struct fixture *f = *state;
    static const char *const order[] = {"f", "g", "handlers",          "a", "b",
                                        "v", "w", "\xc3\xa9t\xc3\xa9", "",  "z"};
    struct state_tree_names l[2];
    autofree char *big = xmalloc((size_t)2 << 20);
    noise(big, (size_t)2 << 20, 7);
    for (int round = 0; round < 2; round++) {
        struct sketch k = SKETCH;
        struct err e = {0};
        everything(&k, big, (size_t)2 << 20);
        big[100] ^= (char)(round + 1);
        if (round == 1) {
            k.records.data[k.segs[3].offset + 100] ^= 1; /* of a */
            k.segs[4].imports = of_f;                    /* of b: of g instead of a */
        }
        struct chunk_id id = put_sketch(f, &k);
        if (state_tree_names(f->s, &id, &l[round], &e) < 0)
            fail_msg("%s", e.msg);
        assert_int_equal(l[round].n, COUNTOF(order));
        for (size_t i = 0; i < COUNTOF(order); i++) {
            assert_string_equal(l[round].list[i].name, order[i]);
            assert_int_equal(l[round].list[i].name_len, strlen(order[i]));
        }
        sketch_free(&k);
    }
    assert_int_equal(listed(&l[0], "v")->bytes, 6 + (4 << 20));
    assert_int_equal(listed(&l[0], "w")->bytes, 4);
    assert_string_equal(listed(&l[0], "a")->type, "bytes");
    assert_string_equal(listed(&l[0], "z")->reason, "z: socket");
    assert_int_equal(listed(&l[0], "")->kind, STATE_SEG_AMBIENT);
    for (size_t i = 0; i < COUNTOF(order); i++) {
        const char *name = order[i];
        bool same = chunk_id_equal(&l[0].list[i].content, &l[1].list[i].content);
        bool changed = strcmp(name, "a") == 0 || strcmp(name, "b") == 0 || strcmp(name, "v") == 0;
        if (same == changed)
            fail_msg("%s: %s", name, same ? "same" : "changed");
    }
    state_tree_names_free(&l[0]);
    state_tree_names_free(&l[1]);
    state_tree_names_free(&l[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_round_trip, setup, teardown),
        cmocka_unit_test_setup_teardown(test_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown(test_lengths, setup, teardown),
        cmocka_unit_test_setup_teardown(test_one_of_twenty, setup, teardown),
        cmocka_unit_test_setup_teardown(test_large_records, setup, teardown),
        cmocka_unit_test_setup_teardown(test_ambient_records, setup, teardown),
        cmocka_unit_test_setup_teardown(test_large_buffer, setup, teardown),
        cmocka_unit_test_setup_teardown(test_many_names, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_records, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_buffer, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_in_the_middle, setup, teardown),
        cmocka_unit_test_setup_teardown(test_damaged_page, setup, teardown),
        cmocka_unit_test_setup_teardown(test_entries, setup, teardown),
        cmocka_unit_test_setup_teardown(test_pages, setup, teardown),
        cmocka_unit_test_setup_teardown(test_strange_names, setup, teardown),
        cmocka_unit_test_setup_teardown(test_refused, setup, teardown),
        cmocka_unit_test_setup_teardown(test_no_text, setup, teardown),
        cmocka_unit_test_setup_teardown(test_names, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
