/* What became of names from one tree to the next, and who shares objects with whom. */
#include "state/tree.h"
#include "state/tree_page.h"
#include "store_fixture.h"

/* An entry with a small integer (inline) and names that it refers to. */
#define ENTRY(name, value, imports)                                                        \
    "{\"name\":\"" name "\",\"kind\":1,\"type\":\"int\",\"objects\":1,\"inline\":\"" value \
    "\",\"imports\":[" imports "]}"

static struct state_tree_names tree(struct fixture *f, int names, const char *entries)
{
    struct chunk_id id;
    struct state_tree_names l;
    autofree char *page = xasprintf("{\"names\":[%s]}", entries);
    autofree char *root = xasprintf("{\"format\":1,\"libraries\":[],\"pages\":[%d]}", names);
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, page, strlen(page), &id, NULL), 0);
    assert_int_equal(store_put(b, &id, 1, root, strlen(root), &id, NULL), 0);
    store_end(b);
    assert_int_equal(state_tree_names(f->s, &id, &l, NULL), 0);
    assert_int_equal(l.n, names);
    return l;
}

static void test_changes(void **state)
{
    struct state_tree_names before =
        tree(*state, 4,
             ENTRY("a", "gA==", "") "," ENTRY("b", "gQ==", "\"a\"") "," ENTRY(
                 "gone", "gg==", "") "," ENTRY("d", "gg==", ""));
    struct state_tree_names now = tree(
        *state, 5,
        ENTRY("a", "gg==", "") "," ENTRY("b", "gQ==", "\"a\"") "," ENTRY("d", "gg==", "") "," ENTRY(
            "new", "gg==", "\"d\"") "," ENTRY("c", "gQ==", "\"b\""));
    unsigned char marks[5];
    state_tree_changes(&before, &now, marks);
    assert_memory_equal(marks, "\1\1\0\1\1", 5);
    state_tree_changes(&now, &now, marks);
    assert_memory_equal(marks, "\0\0\0\0\0", 5);
    assert_null(state_tree_find(&now, &before.list[2], 2));
    assert_ptr_equal(state_tree_find(&now, &before.list[3], 0), &now.list[2]);
    state_tree_names_free(&before);
    state_tree_names_free(&now);
}

static void test_sharing(void **state)
{
    struct state_tree_names l =
        tree(*state, 5,
             ENTRY("a", "gA==", "") "," ENTRY("b", "gQ==", "\"a\"") "," ENTRY(
                 "c", "gg==", "\"a\"") "," ENTRY("d", "gg==", "\"e\"") "," ENTRY("e", "gg==", ""));
    unsigned char marks[5] = {0, 1};
    state_tree_sharing(&l, marks);
    assert_memory_equal(marks, "\1\1\1\0\0", 5);
    state_tree_names_free(&l);
    state_tree_sharing(&l, marks); /* an empty one */
}

static void test_common(void **state)
{
    struct state_tree_names here = tree(
        *state, 6,
        ENTRY("a", "gA==", "") "," ENTRY("b", "gQ==", "\"a\"") "," ENTRY("c", "gQ==", "") "," ENTRY(
            "old", "gQ==", "\"d\"") "," ENTRY("d", "gQ==", "") "," ENTRY("e", "gg==", ""));
    struct state_tree_names there =
        tree(*state, 5,
             ENTRY("c", "gQ==", "") "," ENTRY("a", "gg==", "") "," ENTRY(
                 "b", "gQ==", "\"a\"") "," ENTRY("d", "gQ==", "") "," ENTRY("e", "gg==", ""));
    unsigned char marks[5];
    state_tree_common(&here, &there, marks);
    assert_memory_equal(marks, "\1\0\0\0\1", 5); /* d shares with one that is gone */
    state_tree_common(&there, &there, marks);
    assert_memory_equal(marks, "\1\1\1\1\1", 5);
    state_tree_names_free(&here);
    state_tree_names_free(&there);
}

/* A tree of two pages: one that all such trees share, and one with a variable of this number. */
static struct state_tree_names list_version(struct fixture *f, int number, json_t *parsed)
{
    static const char shared[] = "{\"names\":[" ENTRY("a", "gA==", "") "]}";
    static const char root[] = "{\"format\":1,\"libraries\":[],\"pages\":[1,1]}";
    autofree char *own = xasprintf("{\"names\":[" ENTRY("v%d", "gQ==", "") "]}", number);
    struct chunk_id pages[2], id;
    struct state_tree_names l;
    struct store_batch *b = store_begin(f->s);
    assert_int_equal(store_put(b, NULL, 0, shared, strlen(shared), &pages[0], NULL), 0);
    assert_int_equal(store_put(b, NULL, 0, own, strlen(own), &pages[1], NULL), 0);
    assert_int_equal(store_put(b, pages, 2, root, strlen(root), &id, NULL), 0);
    store_end(b);
    struct state_tree_filter filter = {.parsed = parsed};
    assert_int_equal(state_tree_names_filtered(f->s, &id, &filter, &l, NULL), 0);
    assert_int_equal(l.n, 2);
    return l;
}

/* Names point into their parsed page, so equal addresses mean that it was parsed once. */
static void test_shared_page_is_parsed_once(void **state)
{
    autojson json_t *parsed = json_object();
    struct state_tree_names first = list_version(*state, 0, parsed);
    for (int number = 1; number < TREE_PARSED_MAX + 50; number++) {
        struct state_tree_names l = list_version(*state, number, parsed);
        assert_int_equal(atoi(l.list[1].name + 1), number);
        assert_in_range(json_object_size(parsed), 1, TREE_PARSED_MAX);
        if (number < TREE_PARSED_MAX - 1)
            assert_ptr_equal(l.list[0].name, first.list[0].name);
        state_tree_names_free(&l);
    }
    assert_string_equal(first.list[1].name, "v0");
    state_tree_names_free(&first);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_changes, setup, teardown),
        cmocka_unit_test_setup_teardown(test_sharing, setup, teardown),
        cmocka_unit_test_setup_teardown(test_common, setup, teardown),
        cmocka_unit_test_setup_teardown(test_shared_page_is_parsed_once, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
