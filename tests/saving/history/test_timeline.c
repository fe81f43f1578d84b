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
#include "history/timeline.h"
#include "history/timeline_space.h"

#define NOW (20000 * TIMELINE_LIFETIME_US)
#define ITEM_BYTES 10000
#define POINTS 8

static void add(json_t *lineage, const char *series, uint64_t ordinal, uint64_t number)
{
    autofree char *name = xasprintf("%s-%llu", series, (unsigned long long)ordinal);
    autojson json_t *save = json_pack("{s:b,s:s}", "autosave", 1, "timeline", name);
    timeline_apply_save(lineage, save, number, NOW);
}

static size_t count(const json_t *lineage)
{
    return json_object_size(json_object_get(lineage, "timeline"));
}

static void test_gaps_grow_with_age(void **state)
{
    autojson json_t *lineage = json_object();
    (void)state;
    for (uint64_t last = 1; last <= 1000; last++) {
        add(lineage, "k-s", last, last);
        assert_non_null(timeline_name_of(lineage, last));
    }
    assert_in_range(count(lineage), 20, 30);
    assert_non_null(timeline_name_of(lineage, 1));
    for (uint64_t number = 999, later = 1000; number > 0; number--) {
        if (!timeline_name_of(lineage, number))
            continue;
        assert_true(later - number <= 1 + (1000 - number) / 3);
        later = number;
    }
}

static void test_series_are_thinned_apart_and_bounded_together(void **state)
{
    autojson json_t *lineage = json_object();
    (void)state;
    for (uint64_t i = 1; i <= 5; i++)
        add(lineage, "k-ss", i, i);
    for (uint64_t i = 1; i <= 100; i++)
        add(lineage, "k-s", i, 5 + i);
    assert_string_equal(timeline_name_of(lineage, 3), "k-ss-3");
    for (uint64_t i = 200; i < 400; i++) {
        autofree char *series = xasprintf("k-%llu", (unsigned long long)i);
        add(lineage, series, 1, i);
    }
    assert_int_equal(count(lineage), TIMELINE_NAMES_MAX);
    assert_non_null(timeline_name_of(lineage, 400 - TIMELINE_NAMES_MAX));
}

static void test_malformed_names_are_ignored(void **state)
{
    static const char *const names[] = {"", "k", "k-", "k-0", "k-1x", "k-99999999999999999999999"};
    autojson json_t *lineage = json_object();
    (void)state;
    for (size_t i = 0; i < COUNTOF(names); i++) {
        autojson json_t *save = json_pack("{s:b,s:s}", "autosave", 1, "timeline", names[i]);
        timeline_apply_save(lineage, save, 1, NOW);
    }
    assert_int_equal(json_object_size(lineage), 0);
}

static void test_names_go_a_day_after_success(void **state)
{
    autojson json_t *lineage = json_object();
    autojson json_t *release = json_pack("{s:{s:b,s:b}}", "autosaves", "k-other", 0, "k2", 0);
    (void)state;
    add(lineage, "k-s", 1, 1);
    add(lineage, "k2-s", 1, 2);
    assert_false(timeline_has_just_finished(lineage, "k-s-1", NOW));
    timeline_apply_save(lineage, release, 3, NOW);
    timeline_apply_save(lineage, NULL, 4, NOW + TIMELINE_LIFETIME_US - 1);
    assert_true(timeline_has_just_finished(lineage, "k-s-1", NOW + TIMELINE_LIFETIME_US - 1));
    assert_int_equal(count(lineage), 2);
    json_object_set_new(lineage, "autosaves", json_pack("{s:i}", "k2", 2)); /* it goes back */
    timeline_apply_save(lineage, NULL, 5, NOW + TIMELINE_LIFETIME_US);
    assert_null(timeline_name_of(lineage, 1));
    assert_non_null(timeline_name_of(lineage, 2));
}

/* ---- space ---- */

struct history {
    char dir[32];
    struct store *store;
    struct history_item items[POINTS + 2]; /* the state before the cell, the points, the result */
};

static struct chunk_id put_noise(struct store *s, uint64_t seed)
{
    uint8_t bytes[ITEM_BYTES];
    struct chunk_id id;
    for (size_t i = 0; i < sizeof bytes; i++) {
        seed = seed * 6364136223846793005u + 1442695040888963407u;
        bytes[i] = (uint8_t)(seed >> 56);
    }
    struct store_batch *b = store_begin(s);
    assert_int_equal(store_put(b, NULL, 0, bytes, sizeof bytes, &id, NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
    return id;
}

static int open_history(void **state)
{
    struct history *h = *state = xcalloc(1, sizeof *h);
    strcpy(h->dir, "/tmp/test_timeline.XXXXXX");
    assert_non_null(mkdtemp(h->dir));
    autofree char *path = xasprintf("%s/store", h->dir);
    assert_int_equal(store_open(path, &(struct store_options){0}, &h->store, NULL), 0);
    for (size_t i = 0; i < COUNTOF(h->items); i++)
        h->items[i] = (struct history_item){.body = put_noise(h->store, i),
                                            .time_us = (int64_t)i,
                                            .rank = RANK_TIMELINE,
                                            .spacing = i & -i,
                                            .parent_distance = i};
    h->items[0].rank = RANK_HISTORY;
    h->items[POINTS + 1].rank = RANK_KEPT;
    h->items[POINTS + 1].exempt = true;
    return 0;
}

static int close_history(void **state)
{
    struct history *h = *state;
    struct fs_root tmp;
    store_close(h->store);
    assert_int_equal(fs_root_open("/tmp", &tmp, NULL), 0);
    assert_int_equal(fs_remove_tree(&tmp, h->dir + strlen("/tmp/"), NULL), 0);
    fs_root_close(&tmp);
    free(h);
    return 0;
}

/* `total` and `limit` count items. `expected` has a character for each: '+' if it stays. */
static void expect(struct history *h, uint64_t total, uint64_t limit, bool is_refused,
                   const char *expected)
{
    char found[COUNTOF(h->items) + 1] = {0};
    struct timeline_space space = {total * ITEM_BYTES, sizeof found * ITEM_BYTES, is_refused};
    for (size_t i = 1; i <= POINTS; i++)
        h->items[i].excess = true;
    assert_int_equal(
        timeline_select(h->store, &space, limit * ITEM_BYTES, h->items, COUNTOF(h->items), NULL),
        0);
    for (size_t i = 0; i < COUNTOF(h->items); i++)
        found[i] = h->items[i].excess ? '.' : '+';
    assert_string_equal(found, expected);
}

static void test_points_get_a_third_of_what_versions_leave(void **state)
{
    expect(*state, 1000, 0, false, "++++++++++");
    expect(*state, 2 + 3 * 4 + 1, 0, false, "+.+.+.+.++");
    expect(*state, 2 + 3 * 2 + 1, 0, false, "+...+...++");
    expect(*state, 4, 0, false, "+........+");
    expect(*state, 1000, 1, false, "+........+");
    expect(*state, 1000, 0, true, "+........+");
}

static void test_points_need_the_state_before_their_cell(void **state)
{
    struct history *h = *state;
    h->items[0].excess = true;
    expect(h, 1 + 3 * 1 + 1, 0, false, ".........+");
    expect(h, 1 + 3 * 2 + 1, 0, false, "+.......++");
    h->items[0].excess = true;
    h->items[0].rank = RANK_CLOSED;
    expect(h, 1000, 0, false, ".........+");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_gaps_grow_with_age),
        cmocka_unit_test(test_series_are_thinned_apart_and_bounded_together),
        cmocka_unit_test(test_malformed_names_are_ignored),
        cmocka_unit_test(test_names_go_a_day_after_success),
        cmocka_unit_test_setup_teardown(test_points_get_a_third_of_what_versions_leave,
                                        open_history, close_history),
        cmocka_unit_test_setup_teardown(test_points_need_the_state_before_their_cell, open_history,
                                        close_history),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
