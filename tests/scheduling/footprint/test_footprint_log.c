/* The footprint log stays bounded and keeps its totals, and a tally loses little in a crash. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <fcntl.h>
#include <math.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "device/footprint_log.h"
#include "footprint/tally.h"

#define SECOND 1000000LL
#define assert_near(a, b) assert_true(fabs((a) - (b)) <= 1e-6 * (1 + fabs(b)))

static char data[32], path[64];

static int setup(void **state)
{
    (void)state;
    snprintf(data, sizeof data, "/tmp/reitos-footprint-XXXXXX");
    assert_non_null(mkdtemp(data));
    snprintf(path, sizeof path, "%s/usage", data);
    assert_int_equal(mkdir(path, 0700), 0);
    snprintf(path, sizeof path, "%s/" USAGE_FOOTPRINTS, data);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    struct fs_root tmp;
    assert_int_equal(fs_root_open("/tmp", &tmp, NULL), 0);
    assert_int_equal(fs_remove_tree(&tmp, data + strlen("/tmp/"), NULL), 0);
    fs_root_close(&tmp);
    return 0;
}

static struct usage sum_by(enum usage_by by)
{
    struct usage u;
    assert_int_equal(usage_sum(data, &(struct usage_query){.by = by, .footprints = data}, &u, NULL),
                     0);
    return u;
}

static struct usage sum_text(const struct buf *text, enum usage_by by)
{
    FILE *file = fopen(path, "we");
    assert_true(file && fputs(buf_str(text), file) >= 0 && fclose(file) == 0);
    return sum_by(by);
}

static void add_random_line(struct buf *text, unsigned *seed, int days, int names)
{
    char user[16], notebook[32], cell[16];
    snprintf(user, sizeof user, "user%d", rand_r(seed) % 2);
    snprintf(notebook, sizeof notebook, "\"%d\"\n.ipynb", rand_r(seed) % names);
    snprintf(cell, sizeof cell, "c%d", rand_r(seed) % names);
    struct usage_entry entry = {
        .is_footprint = true,
        .end_us = sys_time_parse("2026-01-01") + rand_r(seed) % (days * 86400) * SECOND,
        .user = user,
        .path = notebook,
        .cell = rand_r(seed) % 2 ? cell : NULL,
        .count = rand_r(seed) % names,
        .span = 60,
        .footprint = {.runs = 1, .cpu_s = rand_r(seed) % 999 / 7.0, .gb_s = 3, .spared_s = 2}};
    autofree char *line = usage_format(&entry);
    buf_add(text, "%s\n%s", line, rand_r(seed) % 50 ? "" : "{\"end\": \"2026-\n");
}

static void assert_same_rows(const struct buf *before, const struct buf *after, enum usage_by by)
{
    struct usage a = sum_text(before, by), b = sum_text(after, by);
    assert_int_equal(a.n, b.n);
    assert_int_equal(b.unreadable, 0);
    for (size_t i = 0; i < a.n; i++) {
        assert_string_equal(a.rows[i].key, b.rows[i].key);
        assert_near(a.rows[i].joules, b.rows[i].joules);
        assert_near(a.rows[i].footprint.runs, b.rows[i].footprint.runs);
        assert_near(a.rows[i].footprint.spared_s, b.rows[i].footprint.spared_s);
    }
    usage_free(&a);
    usage_free(&b);
}

static void compaction_keeps_totals_and_what_detail_fits(void **state)
{
    (void)state;
    for (unsigned first = 1; first <= 12; first++) {
        autobuf struct buf before = BUF_INIT(BUF_DEFAULT_MAX);
        autobuf struct buf after = BUF_INIT(BUF_DEFAULT_MAX);
        unsigned seed = first;
        int days = first % 2 ? 2 : 300, names = first % 3 ? 2 : 500;
        for (int i = 0; i < 600; i++)
            add_random_line(&before, &seed, days, names);
        assert_int_equal(footprint_compact(before.data, before.len, 20000, &after), 0);
        assert_true(after.len <= 20000);
        assert_same_rows(&before, &after, USAGE_USER);
        if (days == 2)
            assert_same_rows(&before, &after, USAGE_DAY);
        if (days == 2 && names == 2)
            assert_same_rows(&before, &after, USAGE_CELL);
    }
}

static int64_t stopped_clock(void)
{
    return SECOND;
}

static void writers_lose_nothing_to_a_compaction(void **state)
{
    (void)state;
    enum { WRITERS = 3, LINES = 500 };
    static char name[4000];
    struct stat st;
    memset(name, 'x', sizeof name - 1);
    struct usage_entry entry = {.user = "ada", .path = name, .footprint = {.runs = 1}};
    for (int i = 0; i < WRITERS; i++) {
        if (fork() != 0)
            continue;
        sys.mono_us = stopped_clock; /* under qemu, a compaction can outlast the lock's deadline */
        for (int line = 0; line < LINES; line++) {
            struct err e = {0};
            if (footprint_add(data, &entry, &e) < 0) {
                fprintf(stderr, "%s\n", e.msg);
                _exit(1);
            }
        }
        _exit(0);
    }
    for (int status; wait(&status) > 0;)
        assert_int_equal(status, 0);
    assert_true(stat(path, &st) == 0 && (size_t)st.st_size <= FOOTPRINT_LOG_MAX);
    struct usage u = sum_by(USAGE_NOTEBOOK);
    assert_near(u.total.footprint.runs, (double)(WRITERS * LINES));
    usage_free(&u);
    assert_int_equal(usage_sum(data, &(struct usage_query){0}, &u, NULL), 0);
    assert_int_equal(u.n, 0); /* quotas, bills and traces read only leases */
}

static void a_failed_write_leaves_nothing(void **state)
{
    (void)state;
    struct usage_entry entry = {.user = "ada", .footprint = {.runs = 1}};
    struct rlimit usual;
    struct stat st;
    assert_int_equal(footprint_add(data, &entry, NULL), 0);
    assert_true(stat(path, &st) == 0 && getrlimit(RLIMIT_FSIZE, &usual) == 0);
    signal(SIGXFSZ, SIG_IGN);
    struct rlimit lacks_newline = {2 * (rlim_t)st.st_size - 1, usual.rlim_max};
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &lacks_newline), 0);
    struct err e = {0};
    int rc = footprint_add(data, &entry, &e);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &usual), 0);
    assert_true(rc < 0);
    struct usage u = sum_by(USAGE_USER);
    assert_near(u.total.footprint.runs, 1.0);
    assert_int_equal(u.unreadable, 0);
    usage_free(&u);
}

static int64_t hurried_clock(void)
{
    static int64_t now_us;
    return now_us += SECOND;
}

static void a_stopped_writer_does_not_block_others(void **state)
{
    (void)state;
    autofd int holder = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal(flock(holder, LOCK_EX), 0);
    int64_t (*usual)(void) = sys.mono_us;
    sys.mono_us = hurried_clock;
    int rc = footprint_add(data, &(struct usage_entry){.footprint = {.runs = 1}}, NULL);
    sys.mono_us = usual;
    assert_int_equal(rc, ERR_BUSY);
}

struct written {
    struct footprint_amounts cells, between, late;
    int lines;
    bool is_full;
};

static bool collect(void *arg, const struct usage_entry *entry)
{
    struct written *w = arg;
    if (w->is_full)
        return false;
    if (entry->cell && !strcmp(entry->cell, TALLY_LATE))
        footprint_sum(&w->late, &entry->footprint);
    else
        footprint_sum(entry->count ? &w->cells : &w->between, &entry->footprint);
    w->lines++;
    return true;
}

static void what_a_full_disk_rejected_is_written_later(void **state)
{
    (void)state;
    struct written w = {0};
    struct tally t = {.write = collect, .arg = &w};
    tally_start(&t, 0);
    for (uint64_t run = 1; run <= 5; run++) {
        w.is_full = run == 2 || run == 3;
        tally_switch(&t, (struct activity){.run = run, .count = (int64_t)run});
        tally_add(&t, t.now_us + SECOND, 0, (struct footprint_amounts){.cpu_s = (double)run});
        tally_switch(&t, (struct activity){0});
    }
    assert_near(w.late.cpu_s, 2.0 + 3);
    tally_finish(&t);
    assert_near(w.late.runs, 2.0);
    assert_near(w.cells.cpu_s, 1.0 + 4 + 5);
}

static void a_long_cell_is_written_every_minute(void **state)
{
    (void)state;
    struct written w = {0};
    struct tally t = {.write = collect, .arg = &w};
    tally_start(&t, 0);
    tally_switch(&t, (struct activity){.run = 1, .count = 7});
    while (t.now_us < 3600 * SECOND) {
        tally_add(&t, tally_next_sample_us(&t), 2, (struct footprint_amounts){0});
        tally_write_if_due(&t);
        double seconds = (double)t.now_us / SECOND;
        assert_true(seconds - w.cells.seconds <= fmin(60, fmax(2, seconds / 2)));
    }
    assert_in_range(w.lines, 60, 66);
    double ran = (double)t.now_us / SECOND;
    tally_switch(&t, (struct activity){0});
    tally_add(&t, t.now_us + 5 * SECOND, 2, (struct footprint_amounts){.cpu_s = 1});
    tally_finish(&t);
    assert_near(w.cells.runs, 1.0);
    assert_near(w.cells.gb_s, 2 * ran);
    assert_near(w.between.gb_s + w.between.cpu_s + w.between.seconds, 11.0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(compaction_keeps_totals_and_what_detail_fits, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(writers_lose_nothing_to_a_compaction, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failed_write_leaves_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown(a_stopped_writer_does_not_block_others, setup, teardown),
        cmocka_unit_test(what_a_full_disk_rejected_is_written_later),
        cmocka_unit_test(a_long_cell_is_written_every_minute),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
