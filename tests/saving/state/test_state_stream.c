/* state/stream.h: streamed buffers give the same trees as buffers in the image. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/files/fs.h"
#include "state/tree.h"

#define LEN (3 * STATE_PIECE + 5)

struct fixture {
    char path[64];
    struct store *store;
    struct store_batch *batch;
    struct state_stream *stream;
    char data[LEN];
};

static int set_up(void **state)
{
    struct fixture *f = xmalloc(sizeof *f);
    *f = (struct fixture){.path = "/tmp/reitos-stream-XXXXXX"};
    assert_non_null(mkdtemp(f->path));
    assert_int_equal(store_open(f->path, &(struct store_options){0}, &f->store, NULL), 0);
    f->batch = store_begin(f->store);
    f->stream = state_stream_new(f->batch);
    for (size_t i = 0; i < LEN; i++)
        f->data[i] = (char)(i % 251);
    *state = f;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;
    struct fs_root top;
    state_stream_free(f->stream);
    store_end(f->batch);
    store_close(f->store);
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, f->path + 5, NULL), 0);
    fs_root_close(&top);
    free(f);
    return 0;
}

/* In steps that split headers and pieces. */
static int feed(struct fixture *f, const char *data, size_t len)
{
    int r = 0;
    for (size_t at = 0, n; at < len && r == 0; at += n) {
        void *to = state_stream_space(f->stream, &n);
        n = n < 7 ? n : 7;
        assert_true(n <= len - at);
        memcpy(to, data + at, n);
        r = state_stream_advance(f->stream, n, NULL);
    }
    return r;
}

static int feed_header(struct fixture *f, uint64_t len)
{
    char header[8];
    put_le64(header, len);
    return feed(f, header, sizeof header);
}

static void feed_frame(struct fixture *f, size_t from, size_t len)
{
    assert_int_equal(feed_header(f, len), 0);
    assert_int_equal(feed(f, f->data + from, len), 0);
}

/* Stores an image of one variable with `n` <= 2 buffers. One that is not streamed is f->data. */
static int put(struct fixture *f, const struct state_buffer *buffers, uint32_t n,
               const struct chunk_id *base, struct chunk_id *ret)
{
    static const uint32_t numbers[] = {0, 1};
    const struct state_seg seg = {.kind = STATE_SEG_NAME,
                                  .name = {"x", 1},
                                  .type = {"bytes", 5},
                                  .offset = STATE_HEAD,
                                  .len = 2,
                                  .objects = 1,
                                  .opener = STATE_NO_OPENER,
                                  .buffers = numbers,
                                  .nbuffers = n};
    autobuf struct buf toc = BUF_INIT(1 << 20);
    assert_int_equal(state_toc_write(&toc, &seg, 1, buffers, n, NULL, 0), 0);
    size_t at = STATE_PAGE + LEN;
    autofree uint8_t *image = xcalloc(at + toc.len, 1);
    state_head_write(image, at + toc.len, at, toc.len);
    image[STATE_HEAD] = SOP_BIGBYTES;
    if (!buffers[0].streamed)
        memcpy(image + STATE_PAGE, f->data, LEN);
    memcpy(image + at, toc.data, toc.len);
    struct state_image *img = NULL;
    assert_int_equal(state_image_open(image, at + toc.len, &img, NULL), 0);
    assert_int_equal(state_image_whole(img), !buffers[0].streamed);
    int r = state_tree_put_streamed(f->batch, img, base, f->stream, NULL, NULL, ret, NULL);
    state_image_close(img);
    return r;
}

static void expect_current_data(struct fixture *f, const struct chunk_id *tree)
{
    struct chunk_id plain;
    const struct state_buffer in_image = {.offset = STATE_PAGE, .len = LEN};
    assert_int_equal(put(f, &in_image, 1, NULL, &plain), 0);
    assert_true(chunk_id_equal(tree, &plain));
}

static void test_whole_and_edited(void **state)
{
    struct fixture *f = *state;
    struct chunk_id whole, edited;
    const uint8_t runs[] = {1, 1, 1, 1};
    feed_frame(f, 0, STATE_PIECE);
    feed_frame(f, STATE_PIECE, LEN - STATE_PIECE);
    f->data[STATE_PIECE]++;
    f->data[LEN - 1]++;
    feed_frame(f, STATE_PIECE, STATE_PIECE);
    feed_frame(f, 3 * STATE_PIECE, 5);
    assert_int_equal(feed_header(f, 0), 1);

    struct state_buffer buffer = {.len = LEN, .streamed = true};
    assert_int_equal(put(f, &buffer, 1, NULL, &whole), 0);
    buffer.offset = 4;
    buffer.edit = (struct state_edit){.name = {"x", 1}, .runs = {runs, sizeof runs}};
    assert_int_equal(put(f, &buffer, 1, &whole, &edited), 0);
    expect_current_data(f, &edited);
    f->data[STATE_PIECE]--;
    f->data[LEN - 1]--;
    expect_current_data(f, &whole);
}

static void test_image_that_does_not_match_its_stream(void **state)
{
    struct fixture *f = *state;
    struct chunk_id tree;
    feed_frame(f, 0, LEN);
    assert_int_equal(feed_header(f, 0), 1);
    const uint64_t wrong[][2] = {{1, LEN}, {0, LEN - 1}, {0, LEN + 1}, {0, 5}, {UINT64_MAX, 5}};
    for (size_t i = 0; i < COUNTOF(wrong); i++) {
        struct state_buffer buffer = {.offset = wrong[i][0], .len = wrong[i][1], .streamed = true};
        assert_int_equal(put(f, &buffer, 1, NULL, &tree), ERR_CONFLICT);
    }
    const struct state_buffer twice[] = {{.len = LEN, .streamed = true},
                                         {.len = LEN, .streamed = true}};
    assert_int_equal(put(f, twice, 2, NULL, &tree), ERR_CONFLICT);
    state_stream_free(STEAL(f->stream));
    assert_int_equal(put(f, twice, 1, NULL, &tree), ERR_CONFLICT);
}

static void test_oversized_frame(void **state)
{
    assert_int_equal(feed_header(*state, STATE_TREE_BYTES_MAX + 1), ERR_TOO_LARGE);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_whole_and_edited, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_image_that_does_not_match_its_stream, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_oversized_frame, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
