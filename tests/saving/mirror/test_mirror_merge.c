/* Merging manifests: what machines agree on after they have exchanged them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "mirror/merge_own.h"

struct machine {
    const char *name, *lineage;
    json_t *state;
    int64_t head;
};

static int64_t now;

static json_t *records(const struct machine *m)
{
    return json_object_get(m->state, "records");
}

static json_t *get(const struct machine *m, const char *kind)
{
    autofree char *key = xasprintf("%s/%s", kind, m->lineage);
    return mrecord_parse(json_object_get(records(m), key));
}

/* Takes over `value`. */
static void put(struct machine *m, const char *key, json_t *value)
{
    autofree char *text = json_text(value);
    json_object_set_new(records(m), key, mrecord_new(m->name, ++now, text, strlen(text)));
    manifest_see(m->state, m->name, now);
    json_decref(value);
}

/* Returns the version's time, which identifies it. */
static int64_t save(struct machine *m)
{
    json_t *lineage = get(m, "lineage");
    if (!lineage)
        lineage = json_pack("{s:i,s:{},s:{}}", "next", 1, "branches", "tags");
    int64_t number = json_get_int(lineage, "next", 0), time = ++now;
    autofree char *key = versions_key(m->lineage, number);
    autofree char *lineage_key = xasprintf("lineage/%s", m->lineage);
    assert_null(json_object_get(records(m), key));
    put(m, key, json_pack("{s:I,s:I}", "parent", (json_int_t)m->head, "time", (json_int_t)time));
    json_object_set_new(lineage, "next", json_integer(number + 1));
    json_object_set_new(json_object_get(lineage, "branches"), "main", json_integer(number));
    json_object_set_new(
        lineage, "last_run",
        json_pack("{s:I,s:I}", "version", (json_int_t)number, "time", (json_int_t)time));
    put(m, lineage_key, lineage);
    m->head = number;
    return time;
}

static void open_notebook(struct machine *m, const char *cell)
{
    autofree char *key = xasprintf("file/%s", m->lineage);
    put(m, key, json_pack("{s:s,s:s,s:[s]}", "path", "/a.ipynb", "state", "present", "ids", cell));
}

static void pull(struct machine *m, const struct machine *from)
{
    size_t fallbacks;
    autojson json_t *live = json_pack("{s:b}", m->name, 1);
    struct merge_context c = {m->name, ++now, live, false, NULL, NULL};
    json_t *merged = merge_manifests(m->state, from->state, &c, &fallbacks);
    json_decref(m->state);
    m->state = merged;
}

/* The version with this time, as a new reference; NULL if the machine has none. */
static json_t *find(const struct machine *m, int64_t time, int64_t *ret_number)
{
    autojson json_t *versions = versions_read(records(m));
    const char *digits;
    json_t *version, *found = NULL;
    json_object_foreach(json_object_get(versions, m->lineage), digits, version)
    {
        if (json_get_int(version, "time", 0) != time)
            continue;
        assert_null(found);
        found = json_incref(version);
        *ret_number = strtoll(digits, NULL, 10);
    }
    return found;
}

static int64_t number_of(const struct machine *m, int64_t time)
{
    int64_t number = 0;
    json_decref(find(m, time, &number));
    return number;
}

static void assert_parent(const struct machine *m, int64_t child, int64_t parent)
{
    int64_t number;
    autojson json_t *version = find(m, child, &number);
    assert_non_null(version);
    assert_int_equal(json_get_int(version, "parent", -1), number_of(m, parent));
}

static void prune(struct machine *m, int64_t time)
{
    autofree char *key = versions_key(m->lineage, number_of(m, time));
    assert_int_equal(json_object_del(records(m), key), 0);
    manifest_see(m->state, m->name, ++now);
}

static int setup(void **state)
{
    static const char *const names[] = {"a", "b", "c"};
    struct machine *m = *state = xcalloc(3, sizeof *m);
    for (int i = 0; i < 3; i++)
        m[i] = (struct machine){names[i], "L", manifest_new(), 0};
    return 0;
}

static int teardown(void **state)
{
    struct machine *m = *state;
    for (int i = 0; i < 3; i++)
        json_decref(m[i].state);
    free(m);
    return 0;
}

static void test_concurrent_saves_become_branches_and_converge(void **state)
{
    struct machine *a = *state, *b = a + 1;
    int64_t base = save(a);
    pull(b, a);
    b->head = 1;
    int64_t by_a = save(a), by_b = save(b);
    struct machine old_a = {.state = json_incref(a->state)};
    pull(a, b);
    pull(b, &old_a); /* at the same moment */
    json_decref(old_a.state);
    pull(a, b);
    pull(b, a);
    int64_t settled = manifest_seen(a->state, "a") + manifest_seen(b->state, "b");
    pull(a, b);
    pull(b, a);
    assert_int_equal(manifest_seen(a->state, "a") + manifest_seen(b->state, "b"), settled);
    assert_int_equal(number_of(a, by_a), 2);
    assert_int_equal(number_of(b, by_b), 2);
    for (struct machine *m = a; m <= b; m++) {
        autojson json_t *lineage = get(m, "lineage");
        const json_t *branches = json_object_get(lineage, "branches");
        assert_parent(m, by_a, base);
        assert_parent(m, by_b, base);
        assert_int_equal(json_object_size(branches), 2);
        assert_int_equal(json_get_int(branches, "main", 0), number_of(m, by_a));
        assert_int_equal(json_get_int(json_object_get(lineage, "last_run"), "version", 0),
                         number_of(m, by_b));
        assert_int_equal(json_get_int(lineage, "next", 0), 4);
    }
}

static void test_an_old_disk_does_not_bring_back_what_was_pruned(void **state)
{
    struct machine *a = *state, *b = a + 1, *c = a + 2;
    int64_t first = save(a), second = save(a);
    save(a);
    pull(b, a);
    prune(b, second);
    pull(c, b);
    a->head = 2;
    int64_t offline = save(a);
    pull(c, a);
    pull(a, c);
    assert_int_equal(number_of(a, second) + number_of(c, second), 0);
    assert_parent(a, offline, first);
    assert_parent(c, offline, first);
}

static void test_a_version_in_use_survives_pruning_elsewhere(void **state)
{
    struct machine *a = *state, *b = a + 1;
    int64_t first = save(a);
    save(a);
    put(a, "kernel/a", json_pack("{s:s,s:i}", "lineage", "L", "head", 1));
    pull(b, a);
    json_object_del(records(b), "kernel/a");
    prune(b, first);
    pull(a, b);
    pull(b, a);
    assert_int_equal(number_of(a, first), 1);
    assert_true(number_of(b, first) > 0);
    assert_non_null(json_object_get(records(b), "kernel/a"));
}

static void test_three_lineages_of_one_notebook_are_one_history(void **state)
{
    struct machine *m = *state, *a = m, *b = m + 1, *c = m + 2;
    int64_t times[6];
    for (int i = 0; i < 3; i++) {
        m[i].lineage = m[i].name;
        open_notebook(&m[i], "cell");
        times[i] = save(&m[i]);
    }
    pull(a, b);
    pull(a, c);
    pull(b, a);
    pull(c, a);
    for (int i = 0; i < 3; i++)
        times[3 + i] = save(&m[i]);
    for (int i = 0; i < 9; i++)
        pull(&m[(i + 1) % 3], &m[(i + 2) % 3]);
    for (int i = 0; i < 3; i++) {
        autojson json_t *versions = versions_read(records(&m[i]));
        assert_int_equal(json_object_size(versions), 1);
        for (int k = 0; k < 3; k++) {
            assert_true(number_of(&m[i], times[k]) > 0);
            assert_parent(&m[i], times[3 + k], times[k]);
        }
    }
}

/* Gives the machine's lineage one savepoint with a witness, under the same name on all machines. */
static void witness(struct machine *m)
{
    json_t *lineage = get(m, "lineage");
    autofree char *lineage_key = xasprintf("lineage/%s", m->lineage);
    autofree char *key = xasprintf("witness/%s/log-%s", m->lineage, m->name);
    json_object_set_new(lineage, "witnessed", json_pack("{s:s}", strrchr(key, '/') + 1, "key"));
    put(m, lineage_key, lineage);
    put(m, key, json_pack("{s:s}", "text", m->name));
}

static void test_witnesses_of_twins_are_united_and_deleted(void **state)
{
    struct machine *a = *state, *b = a + 1;
    b->lineage = "M";
    for (struct machine *m = a; m <= b; m++) {
        open_notebook(m, "cell");
        save(m);
        witness(m);
    }
    pull(a, b);
    pull(b, a);
    for (struct machine *m = a; m <= b; m++) {
        autojson json_t *lineage = get(m, "lineage");
        assert_int_equal(json_object_size(json_object_get(lineage, "witnessed")), 2);
    }
    assert_non_null(json_object_get(records(a), "witness/L/log-b"));
    assert_null(json_object_get(records(a), "witness/M/log-b"));
    assert_int_equal(json_object_del(records(b), "witness/M/log-a"), 0);
    manifest_see(b->state, b->name, ++now);
    pull(a, b);
    assert_null(json_object_get(records(a), "witness/L/log-a"));
    assert_non_null(json_object_get(records(a), "witness/L/log-b"));
}

static void test_another_notebook_at_the_same_path_keeps_its_own_history(void **state)
{
    struct machine *a = *state, *b = a + 1;
    b->lineage = "M";
    open_notebook(a, "one");
    open_notebook(b, "two");
    save(a);
    int64_t other = save(b);
    pull(a, b);
    assert_int_equal(number_of(a, other), 0);
    a->lineage = "M";
    assert_int_equal(number_of(a, other), 1);
}

static void test_every_truncation_of_a_manifest_is_refused(void **state)
{
    struct machine *a = *state;
    autobuf struct buf text = BUF_INIT(MANIFEST_MAX);
    autojson json_t *parsed = NULL;
    save(a);
    assert_int_equal(manifest_write(a->state, &text, NULL), 0);
    for (size_t len = 0; len < text.len; len++)
        assert_int_equal(manifest_parse(text.data, len, &parsed, NULL), ERR_PARSE);
    assert_int_equal(manifest_parse(text.data, text.len, &parsed, NULL), 0);
    assert_true(json_equal(parsed, a->state));
    text.data[strlen("reitos-mirror ")] = '2';
    assert_int_equal(manifest_parse(text.data, text.len, &parsed, NULL), ERR_UNSUPPORTED);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_concurrent_saves_become_branches_and_converge),
        TEST(test_an_old_disk_does_not_bring_back_what_was_pruned),
        TEST(test_a_version_in_use_survives_pruning_elsewhere),
        TEST(test_three_lineages_of_one_notebook_are_one_history),
        TEST(test_witnesses_of_twins_are_united_and_deleted),
        TEST(test_another_notebook_at_the_same_path_keeps_its_own_history),
        TEST(test_every_truncation_of_a_manifest_is_refused),
    };
    json_setup();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
