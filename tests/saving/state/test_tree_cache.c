/* state/tree_cache.h: a cache spares most pages, and never changes a tree. */
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "state/tree.h"
#include "store/remote.h"

#define NAMES 1000
#define ROUNDS 40

static struct fixture {
    char path[64], names[NAMES + ROUNDS][8];
    struct store *store;
    struct store_batch *batch;
    struct state_seg segs[NAMES + ROUNDS];
    struct state_buffer buffer;
    uint32_t count;
    uint8_t value; /* of the variables that the next image writes */
    struct buf bytes;
    struct tree_cache cache;
    struct chunk_id tree;
} f;

static void assign(uint32_t i, bool has_buffer)
{
    static const uint32_t first_buffer = 0;
    f.segs[i] = (struct state_seg){.kind = STATE_SEG_NAME,
                                   .name = f.segs[i].name,
                                   .type = {"t", 1},
                                   .len = 1,
                                   .buffers = &first_buffer,
                                   .nbuffers = has_buffer};
}

static void add_variable(uint32_t number)
{
    char *name = f.names[number];
    f.segs[f.count].name = (struct slice){name, snprintf(name, 8, "v%u", (uint16_t)number)};
    assign(f.count++, false);
}

static struct state_image *open_image(void)
{
    uint8_t data[2 * STATE_PAGE];
    autobuf struct buf toc = BUF_INIT(1 << 20);
    struct state_image *img = NULL;
    for (uint32_t i = 0; i < f.count; i++) {
        f.segs[i].offset = STATE_HEAD + i;
        f.segs[i].order = i;
        f.segs[i].opener = STATE_NO_OPENER;
    }
    assert_int_equal(state_toc_write(&toc, f.segs, f.count, &f.buffer, 1, NULL, 0), 0);
    memset(data, f.value, sizeof data);
    state_head_write(data, sizeof data + toc.len, sizeof data, toc.len);
    buf_clear(&f.bytes);
    assert_int_equal(buf_append(&f.bytes, data, sizeof data), 0);
    assert_int_equal(buf_append(&f.bytes, toc.data, toc.len), 0);
    assert_int_equal(state_image_open(f.bytes.data, f.bytes.len, &img, NULL), 0);
    return img;
}

/* With the cache and without it. Afterwards all variables are unchanged. */
static int save(void)
{
    struct state_image *img = open_image();
    struct chunk_id base = f.tree, plain = f.tree;
    int rc = state_tree_put_streamed(f.batch, img, &base, NULL, NULL, &f.cache, &f.tree, NULL);
    assert_int_equal(state_tree_put_streamed(f.batch, img, &base, NULL, NULL, NULL, &plain, NULL),
                     rc);
    assert_true(chunk_id_equal(&plain, &f.tree));
    state_image_close(img);
    for (uint32_t i = 0; i < f.count; i++)
        f.segs[i] = (struct state_seg){.kind = STATE_SEG_KEPT, .name = f.segs[i].name};
    f.value++;
    return rc;
}

static int set_up(void **state)
{
    (void)state;
    f = (struct fixture){.path = "/tmp/reitos-cache-XXXXXX",
                         .bytes = BUF_INIT(1 << 20),
                         .buffer = {.offset = STATE_PAGE, .len = STATE_PAGE}};
    assert_non_null(mkdtemp(f.path));
    assert_int_equal(store_open(f.path, &(struct store_options){0}, &f.store, NULL), 0);
    f.batch = store_begin(f.store);
    for (uint32_t i = 0; i < NAMES; i++)
        add_variable(i);
    assign(0, true);
    return save();
}

static int tear_down(void **state)
{
    (void)state;
    struct fs_root top;
    tree_cache_clear(&f.cache);
    buf_free(&f.bytes);
    store_end(f.batch);
    store_close(f.store);
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, f.path + 5, NULL), 0);
    fs_root_close(&top);
    return 0;
}

/* A page that is taken keeps the size that the cache has for it. */
static void test_only_the_changed_page_is_written(void **state)
{
    (void)state;
    size_t written = 0;
    for (size_t i = 0; i < f.cache.count; i++)
        f.cache.pages[i].text_bytes = 0;
    assign(500, false);
    assert_int_equal(save(), 0);
    for (size_t i = 0; i < f.cache.count; i++)
        written += f.cache.pages[i].text_bytes > 0;
    assert_true(f.cache.count > 5);
    assert_int_equal(written, 1);
}

static void test_pages_that_end_because_they_are_full(void **state)
{
    (void)state;
    uint32_t count = 0;
    for (size_t page = 0, first = 0; page < f.cache.count; first += f.cache.pages[page++].names)
        for (size_t i = 1; i < f.cache.pages[page].names; i++) /* all but the one that starts it */
            f.segs[count++] = f.segs[first + i];
    f.count = count;
    assert_int_equal(save(), 0);
    assert_int_equal(f.cache.count, 2);
    f.cache.pages[0].text_bytes = f.cache.pages[1].text_bytes = 0;
    assert_int_equal(save(), 0);
    assert_int_equal(f.cache.pages[0].text_bytes + f.cache.pages[1].text_bytes, 0);
    assign(3, false);
    assert_int_equal(save(), 0);
}

static void test_variables_change_move_come_and_go(void **state)
{
    (void)state;
    for (uint32_t round = 0; round < ROUNDS; round++) {
        uint32_t gone = round % 8 ? round * 7919 % f.count : f.cache.pages[0].names;
        assign(round * 613 % f.count, false);
        f.segs[round * 389 % f.count].kind = STATE_SEG_MISSING;
        f.segs[gone] = f.segs[--f.count];
        if (round % 2)
            add_variable(NAMES + round);
        assert_int_equal(save(), 0);
    }
}

static void test_base_is_not_the_cached_tree(void **state)
{
    (void)state;
    struct chunk_id first = f.tree;
    assign(500, false);
    assert_int_equal(save(), 0);
    f.tree = first;
    assert_int_equal(save(), 0);
    assert_true(chunk_id_equal(&f.tree, &first));
}

static void test_buffer_whose_base_is_on_an_unchanged_page(void **state)
{
    (void)state;
    f.buffer.edit = (struct state_edit){.name = f.segs[0].name, .runs = {"\0\1", 2}};
    assign(NAMES - 1, true);
    assert_int_equal(save(), 0);
}

static void test_damaged_page_is_not_inherited(void **state)
{
    (void)state;
    struct entry page;
    autofree char *pack = xasprintf("%s/packs/0000000001.pack", f.path);
    autofd int fd = open(pack, O_WRONLY | O_CLOEXEC);
    assert_true(remote_find_local(f.store, &f.cache.pages[2].id, &page));
    assert_int_equal(pwrite(fd, "damage", 6, page.offset), 6);
    assert_int_equal(save(), ERR_CONFLICT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_pages_that_end_because_they_are_full, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_only_the_changed_page_is_written, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_variables_change_move_come_and_go, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_base_is_not_the_cached_tree, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_buffer_whose_base_is_on_an_unchanged_page, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_damaged_page_is_not_inherited, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
