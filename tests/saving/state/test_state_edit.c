/* state/tree.h: images that tell only what differs give the same trees as whole ones. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/files/fs.h"
#include "state/tree.h"
#include "state/tree_bytes.h"

struct fixture {
    char path[64];
    struct store *s;
    struct store_batch *b;
};

static int begin(void **state)
{
    struct fixture *f = xcalloc(1, sizeof *f);
    struct err e = {0};
    strcpy(f->path, "/tmp/reitos-edit-XXXXXX");
    assert_non_null(mkdtemp(f->path));
    assert_int_equal(store_open(f->path, &(struct store_options){0}, &f->s, &e), 0);
    f->b = store_begin(f->s);
    *state = f;
    return 0;
}

static int end(void **state)
{
    struct fixture *f = *state;
    store_end(f->b);
    store_close(f->s);
    struct fs_root top;
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, f->path + 5, NULL), 0);
    fs_root_close(&top);
    free(f);
    return 0;
}

/* ---- buffers ---- */

/* Changes the pieces that `change` names ('x'), and compares with putting the whole. */
static void edit(struct fixture *f, char *data, size_t len, struct chunk_id *id, const char *change)
{
    autobuf struct buf runs = BUF_INIT(1 << 20), changed = BUF_INIT((size_t)1 << 30);
    struct state_run before = {0};
    struct err e = {0};
    size_t pieces = store_pieces(len);
    for (size_t i = 0; i < pieces; i++) {
        if (change[i] != 'x')
            continue;
        size_t to = i;
        while (to < pieces && change[to] == 'x')
            to++;
        for (size_t k = i; k < to; k++)
            data[k * STATE_PIECE] += 1 + (char)k;
        size_t from = i * STATE_PIECE,
               bytes = (to * STATE_PIECE < len ? to * STATE_PIECE : len) - from;
        assert_int_equal(buf_append(&changed, data + from, bytes), 0);
        assert_int_equal(state_edit_add(&runs, &before, (struct state_run){i, to - i}), 0);
        i = to - 1;
    }
    struct chunk_id edited, whole;
    if (tree_edit_buffer(f->b, NULL, id, len, (struct slice){runs.data, runs.len}, changed.data,
                         &edited, &e) < 0)
        fail_msg("%s", e.msg);
    assert_int_equal(tree_put_buffer(f->b, NULL, data, len, &whole, &e), 0);
    assert_memory_equal(edited.b, whole.b, sizeof whole.b);
    *id = whole;
}

static void test_buffers(void **state)
{
    struct fixture *f = *state;
    /* one piece; a last one that is shorter; one that hangs alone; three levels */
    static const size_t sizes[] = {100, STATE_PIECE, 3 * STATE_PIECE - 5, 129 * STATE_PIECE,
                                   (128 * 128 + 1) * STATE_PIECE + 1};
    srand(7);
    for (size_t i = 0; i < COUNTOF(sizes); i++) {
        size_t pieces = store_pieces(sizes[i]);
        autofree char *data = xcalloc(sizes[i], 1), *change = xcalloc(pieces + 1, 1);
        struct chunk_id id;
        struct err e = {0};
        assert_int_equal(tree_put_buffer(f->b, NULL, data, sizes[i], &id, &e), 0);
        for (int each = 1; each < 2000; each *= 11) {
            for (size_t k = 0; k < pieces; k++)
                change[k] = rand() % each == 0 ? 'x' : '.';
            edit(f, data, sizes[i], &id, change);
        }
    }
}

static void test_other_base(void **state)
{
    struct fixture *f = *state;
    struct chunk_id id, ret;
    struct err e = {0};
    autofree char *data = xcalloc(5 * STATE_PIECE, 1);
    const uint8_t runs[] = {0, 1};
    assert_int_equal(tree_put_buffer(f->b, NULL, data, 5 * STATE_PIECE, &id, &e), 0);
    assert_int_equal(
        tree_edit_buffer(f->b, NULL, &id, 4 * STATE_PIECE, (struct slice){runs, 2}, data, &ret, &e),
        ERR_CONFLICT);
    id.b[7] ^= 1;
    assert_int_equal(
        tree_edit_buffer(f->b, NULL, &id, 5 * STATE_PIECE, (struct slice){runs, 2}, data, &ret, &e),
        ERR_CONFLICT);
}

/* ---- images ---- */

static const uint8_t five[] = {128 + 5}, six[] = {128 + 6}, big[] = {SOP_BIGBYTES, 0};

/* x: a small value; big: bytes of a buffer; gone: missing. In `base` NULL all is there. */
static int put(struct fixture *f, const uint8_t *x, const char *data, struct slice runs,
               const struct chunk_id *base, struct chunk_id *ret, struct err *e)
{
    static const uint32_t numbers[] = {0};
    size_t len = 3 * STATE_PIECE, there = base ? STATE_PIECE : len;
    struct state_seg segs[] = {
        {.kind = x ? STATE_SEG_NAME : STATE_SEG_KEPT,
         .name = {"x", 1},
         .type = {"int", 3},
         .offset = STATE_HEAD,
         .len = x ? 1 : 0,
         .opener = STATE_NO_OPENER},
        {.kind = STATE_SEG_NAME,
         .name = {"big", 3},
         .type = {"bytes", 5},
         .offset = STATE_HEAD + 1,
         .len = 2,
         .objects = 1,
         .order = 1,
         .opener = STATE_NO_OPENER,
         .buffers = numbers,
         .nbuffers = 1},
        {.kind = base ? STATE_SEG_KEPT : STATE_SEG_MISSING,
         .name = {"gone", 4},
         .reason = {base ? "" : "socket", base ? 0 : 6},
         .offset = STATE_HEAD,
         .order = 2,
         .opener = STATE_NO_OPENER},
    };
    struct state_buffer buffer = {.offset = STATE_PAGE, .len = len};
    if (base)
        buffer.edit = (struct state_edit){.name = {"big", 3}, .runs = runs};
    const struct state_lib lib = {{base ? "numpy" : "python", base ? 5 : 6}, {"3", 1}};
    autobuf struct buf toc = BUF_INIT(1 << 20);
    assert_int_equal(state_toc_write(&toc, segs, 3, &buffer, 1, &lib, 1), 0);
    size_t at = STATE_PAGE + there;
    autofree uint8_t *image = xcalloc(at + toc.len, 1);
    state_head_write(image, at + toc.len, at, toc.len);
    if (x)
        image[STATE_HEAD] = *x;
    memcpy(image + STATE_HEAD + 1, big, 2);
    memcpy(image + STATE_PAGE, data, there);
    memcpy(image + at, toc.data, toc.len);
    struct state_image *img = NULL;
    assert_int_equal(state_image_open(image, at + toc.len, &img, e), 0);
    assert_int_equal(state_image_whole(img), !base);
    for (uint32_t i = 0; i < state_image_segs(img); i++)
        assert_int_equal(state_image_check(img, i, e), 0);
    int r = state_tree_put_streamed(f->b, img, base, NULL, NULL, NULL, ret, e);
    state_image_close(img);
    return r;
}

static void expect_equal(struct fixture *f, const struct chunk_id *a, const struct chunk_id *b)
{
    struct state_tree_names x, y;
    struct err e = {0};
    assert_int_equal(state_tree_names(f->s, a, &x, &e), 0);
    assert_int_equal(state_tree_names(f->s, b, &y, &e), 0);
    assert_int_equal(x.n, y.n);
    for (size_t i = 0; i < x.n; i++) {
        assert_string_equal(x.list[i].name, y.list[i].name);
        assert_string_equal(x.list[i].reason, y.list[i].reason);
        assert_memory_equal(x.list[i].content.b, y.list[i].content.b, sizeof x.list[i].content.b);
    }
    state_tree_names_free(&x);
    state_tree_names_free(&y);
}

static void test_images(void **state)
{
    struct fixture *f = *state;
    struct chunk_id first, second, edited;
    struct err e = {0};
    const uint8_t runs[] = {1, 1};
    autofree char *data = xcalloc(3 * STATE_PIECE, 1);
    assert_int_equal(put(f, five, data, (struct slice){0}, NULL, &first, &e), 0);
    data[STATE_PIECE + 9] = 1;
    if (put(f, NULL, data + STATE_PIECE, (struct slice){runs, 2}, &first, &edited, &e) < 0)
        fail_msg("%s", e.msg);
    assert_int_equal(put(f, five, data, (struct slice){0}, NULL, &second, &e), 0);
    expect_equal(f, &edited, &second);
    assert_int_equal(put(f, six, data + STATE_PIECE, (struct slice){runs, 2}, &first, &edited, &e),
                     0);
    assert_int_equal(put(f, six, data, (struct slice){0}, NULL, &second, &e), 0);
    expect_equal(f, &edited, &second);
    second.b[5] ^= 1;
    assert_int_equal(put(f, six, data, (struct slice){runs, 2}, &second, &edited, &e),
                     ERR_CONFLICT);
}

/* ---- references to model files ---- */

static int widen(void *arg, uint64_t from, uint64_t to, struct err *e)
{
    struct tree_range *seen = arg;
    (void)e;
    if (seen->to == 0)
        seen->from = from;
    seen->to = to;
    return 0;
}

static void test_references(void **state)
{
    struct fixture *f = *state;
    const size_t len = 257 * STATE_PIECE - 5, offset = 3, changed = 130 * STATE_PIECE;
    autofree char *file = xmalloc(offset + len), *read = xmalloc(len);
    autofree char *path = xasprintf("%s/model", f->path);
    char *data = file + offset;
    for (uint64_t i = 0, x = 1; i < offset + len; i++, x = x * 6364136223846793005u + 1)
        file[i] = (char)(x >> 56);
    assert_int_equal(fs_write_path(path, file, offset + len, 0600, NULL), 0);
    /* With a mirror, no link protects the file. */
    autojson json_t *offer =
        json_pack("{s:s,s:[{s:s,s:[[III]s[iii]]}n]}", "mirror", f->path, "files", "path", path,
                  "ranges", (json_int_t)get_le64(data), (json_int_t)offset,
                  (json_int_t)(offset + len), "malformed", 1, -1, 0);
    struct matcher *m = matcher_new(offer);
    struct chunk_id ids[2], whole;
    assert_int_equal(tree_put_buffer(f->b, m, data, len, &ids[0], NULL), 0);

    const uint8_t runs[] = {0x82, 1, 1}; /* piece 130 */
    data[changed] ^= 1;
    assert_int_equal(tree_edit_buffer(f->b, m, &ids[0], len, (struct slice){runs, sizeof runs},
                                      data + changed, &ids[1], NULL),
                     0);
    assert_int_equal(tree_put_buffer(f->b, m, data, len, &whole, NULL), 0);
    assert_true(chunk_id_equal(&whole, &ids[1]));
    matcher_free(m);
    struct store_usage usage;
    store_usage(f->s, &usage);
    assert_true(usage.bytes < len / 50);

    struct tree_range range = {len, 7, len - 9}, seen = {0};
    assert_int_equal(tree_read_range(f->s, &whole, range, read, NULL), 0);
    assert_memory_equal(read, data + range.from, range.to - range.from);
    assert_int_equal(
        tree_each_difference((struct store *[]){f->s, f->s}, ids, range, widen, &seen, NULL), 0);
    assert_int_equal(seen.from, 128 * STATE_PIECE);
    assert_int_equal(seen.to, 256 * STATE_PIECE);

    assert_int_equal(fs_write_path(path, file, offset + len, 0600, NULL), 0);
    assert_int_equal(tree_read_range(f->s, &ids[0], range, read, NULL), ERR_GONE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_buffers, begin, end),
        cmocka_unit_test_setup_teardown(test_other_base, begin, end),
        cmocka_unit_test_setup_teardown(test_references, begin, end),
        cmocka_unit_test_setup_teardown(test_images, begin, end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
