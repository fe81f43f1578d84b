/* When a mirror counts as overdue, in virtual time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "mirror/lag.h"

#define SECOND ((int64_t)1000000)

static void save(struct lag *lag, int now_s)
{
    lag_note_save(lag, (struct lag_save){now_s * SECOND, now_s * SECOND});
}

static enum lag_event step(struct lag *lag, int now_s, int until_s, bool is_failing)
{
    return lag_step(lag, &(struct lag_check){now_s * SECOND, until_s * SECOND, 60, is_failing});
}

static void test_failure_is_reported_ever_more_rarely_until_it_ends(void **state)
{
    struct lag lag = {0};
    (void)state;
    for (int now = 60; now < 5000; now++) {
        if (now % 60 == 0)
            save(&lag, now);
        bool is_due = now == 120 + 120 || now == 120 + 480 || now == 120 + 1920;
        assert_int_equal(step(&lag, now, 61, true), is_due ? LAG_OVERDUE : LAG_NOTHING);
    }
    assert_int_equal(lag.mirrored_us, 60 * SECOND);
    assert_int_equal(step(&lag, 5000, 4999, false), LAG_CAUGHT_UP);
    assert_int_equal(lag.mirrored_us, 4980 * SECOND);
    save(&lag, 5040);
    assert_int_equal(step(&lag, 5160, 4999, true), LAG_OVERDUE);
}

static void test_slow_link_is_reported_once_and_hides_no_failure(void **state)
{
    struct lag lag = {0};
    (void)state;
    save(&lag, 1000);
    assert_int_equal(step(&lag, 1120, 0, false), LAG_OVERDUE);
    assert_int_equal(step(&lag, 1200, 1001, false), LAG_CAUGHT_UP);
    save(&lag, 2000);
    assert_int_equal(step(&lag, 2199, 1001, false), LAG_NOTHING);
    assert_int_equal(step(&lag, 2200, 1001, true), LAG_OVERDUE);
}

static void test_old_savepoint_is_not_overdue_without_a_newer_one(void **state)
{
    struct lag lag = {0};
    (void)state;
    save(&lag, 1);
    assert_int_equal(step(&lag, 9000, 2, true), LAG_NOTHING);
    save(&lag, 9000);
    assert_int_equal(step(&lag, 9001, 2, false), LAG_NOTHING);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_failure_is_reported_ever_more_rarely_until_it_ends),
        cmocka_unit_test(test_slow_link_is_reported_once_and_hides_no_failure),
        cmocka_unit_test(test_old_savepoint_is_not_overdue_without_a_newer_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
