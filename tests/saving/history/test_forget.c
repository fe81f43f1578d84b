/* Forgetting: which texts mention a name, a version taken out of its line, and whether its bytes
 * are gone from the disk when that is said. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>
#include <string.h>

#include "bad_sector.h"
#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "history/forget.h"
#include "state/forget.h"
#include "state/tree.h"
#include "state/version.h"

static void test_mentions(void **state)
{
    static const struct {
        const char *text;
        int mentions;
    } cases[] = {
        {"key = 1", 1},   {"print(key)", 1},  {"x.key", 1},       {"key", 1},
        {"keys = 1", 0},  {"monkey", 0},      {"_key", 0},        {"key\xc3\xa9 = 1", 0},
        {"keys, key", 1}, {"kekey + key", 1}, {"the ke y", 0},    {"", 0},
        {"key2", 0},      {"ke", 0},          {"\xc3\xa9key", 0}, {"'key'", 1},
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_int_equal(state_mentions(cases[i].text, strlen(cases[i].text), "key"),
                         cases[i].mentions);
    assert_int_equal(state_mentions("key", 2, "key"), 0);
    assert_int_equal(state_mentions("anything", 8, ""), 0);
}

static void test_unlink(void **state)
{
    struct version_ref v[] = {{.number = 1},
                              {.number = 2, .parent = 1},
                              {.number = 3, .parent = 2},
                              {.number = 5, .parent = 2},
                              {.number = 6, .parent = 5}};
    autojson json_t *lineage = json_pack("{s:i,s:{s:i,s:i},s:{s:i,s:i}}", "next", 7, "branches",
                                         "main", 2, "run-3", 3, "tags", "old", 1, "two", 2);
    (void)state;
    forget_unlink(lineage, v, 5, 2);
    assert_int_equal(v[2].parent, 1);
    assert_int_equal(v[3].parent, 1);
    assert_int_equal(v[4].parent, 5);
    autofree char *text = json_text(lineage);
    assert_string_equal(text,
                        "{\"next\":7,\"branches\":{\"main\":1,\"run-3\":3},\"tags\":{\"old\":1}}");
    forget_unlink(lineage, v, 5, 1); /* the first: nothing is left for a branch to name */
    assert_int_equal(v[2].parent, 0);
    assert_null(json_object_get(json_object_get(lineage, "branches"), "main"));
}

/* ---- the disk ---- */

#define SECRET "small secret 4711"

struct fixture {
    char dir[32];
    uv_loop_t loop;
    struct meta *m;
    struct store *s;
    struct lineages *ls;
    struct store_batch *save; /* of another kernel */
    json_t *answer;
};

static int setup(void **state)
{
    struct fixture *f = xcalloc(1, sizeof *f);
    strcpy(f->dir, "/tmp/test_forget.XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    autofree char *url = xasprintf("sqlite:%s/meta.db", f->dir);
    autofree char *path = xasprintf("%s/store", f->dir);
    uv_loop_init(&f->loop);
    assert_int_equal(meta_open(&f->loop, url, &f->m, NULL), 0);
    assert_int_equal(store_open(path, &(struct store_options){0}, &f->s, NULL), 0);
    f->ls = lineages_new(f->m);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    struct fs_root tmp;
    json_decref(f->answer);
    meta_close(f->m);
    lineages_free(f->ls);
    store_end(f->save);
    store_close(f->s);
    assert_int_equal(loop_fini(&f->loop), 0);
    assert_int_equal(fs_root_open("/tmp", &tmp, NULL), 0);
    assert_int_equal(fs_remove_tree(&tmp, f->dir + 5, NULL), 0);
    fs_root_close(&tmp);
    free(f);
    return 0;
}

static void put_record(struct fixture *f, const char *key, const char *text)
{
    meta_put(f->m, key, text, strlen(text), 0, NULL, NULL);
}

static void publish(struct fixture *f, const char *key, const char *text)
{
    struct store_batch *b = store_begin(f->s);
    struct version_ref v = {0};
    struct chunk_id tree;
    autojson json_t *record = json_pack("{s:s}", "text", text);
    assert_int_equal(state_tree_put_empty(b, &tree, NULL), 0);
    assert_int_equal(version_put(b, record, &tree, &v.body, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    autofree char *value = version_ref_text(&v);
    put_record(f, key, value);
    store_end(b);
}

static int on_disk(const struct fixture *f)
{
    autofree char *command = xasprintf("grep -rqaF '%s' %s/store/packs", SECRET, f->dir);
    return system(command) == 0;
}

static void on_forgotten(void *arg, const struct err *e, const json_t *answer)
{
    struct fixture *f = arg;
    if (e)
        fail_msg("%s", e->msg);
    f->answer = json_deep_copy(answer);
}

static void end_save(void *arg)
{
    struct fixture *f = arg;
    assert_null(f->answer); /* the bytes are there, and nobody says otherwise */
    assert_true(on_disk(f));
    store_end(f->save);
    f->save = NULL;
}

static void forget_first(struct fixture *f)
{
    struct forget_conf c = {.loop = &f->loop,
                            .data = f->dir,
                            .store = f->s,
                            .lineages = f->ls,
                            .lineage = "L",
                            .version = 1};
    put_record(f, "lineage/L", "{\"next\":3,\"branches\":{},\"tags\":{}}");
    forget_run(&c, on_forgotten, f);
    while (!forget_idle())
        uv_run(&f->loop, UV_RUN_ONCE);
}

static void test_save_of_another_kernel(void **state)
{
    struct fixture *f = *state;
    f->save = store_begin(f->s);
    publish(f, "version/L/0000000001", SECRET);
    publish(f, "version/L/0000000002", "stays");
    struct loop_timer *t = loop_timer_start(&f->loop, 400, 0, end_save, f);
    forget_first(f);
    loop_timer_stop(t);
    assert_false(on_disk(f));
    assert_true(json_is_null(json_object_get(f->answer, "remains")));
}

static void test_bytes_that_stay(void **state)
{
    struct fixture *f = *state;
    publish(f, "version/L/0000000001", SECRET);
    publish(f, "version/L/0000000002", "stays");
    char *data = xcalloc(1, STORE_PIECE);
    struct chunk_id id, tree;
    struct store_place at;
    struct version_ref v = {0};
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put_pieces(b, data, STORE_PIECE, &id, NULL), 0);
    assert_int_equal(store_put(b, &id, 1, "", 0, &tree, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    v.body = tree;
    autofree char *value = version_ref_text(&v);
    put_record(f, "version/L/0000000003", value);
    store_end(b);
    assert_int_equal(store_locate(f->s, &id, &at, NULL, NULL), 0);
    bad_sector = (off_t)at.offset;
    forget_first(f);
    bad_sector = -1;
    assert_true(on_disk(f));
    assert_non_null(strstr(json_get_str(f->answer, "remains", ""), "cannot be read"));
    free(data);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_mentions), cmocka_unit_test(test_unlink),
        cmocka_unit_test_setup_teardown(test_save_of_another_kernel, setup, teardown),
        cmocka_unit_test_setup_teardown(test_bytes_that_stay, setup, teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
