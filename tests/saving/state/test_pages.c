/* state/pages.h: pages that were written, by whomever. */
#include "state/pages.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#define N 64 /* pages */

struct seen {
    const char *base;
    char pages[N + 1]; /* 'w' written, '.' not */
};

static void see(void *arg, const char *from, const char *to)
{
    struct seen *s = arg;
    for (; from < to; from += PAGES_SIZE)
        s->pages[(from - s->base) / (long)PAGES_SIZE] = 'w';
}

static struct pages *p;
static char *memory;

static const char *written(void)
{
    static struct seen s;
    s = (struct seen){.base = memory};
    memset(s.pages, '.', N);
    struct err e = {0};
    int rc = pages_written(p, memory, N * PAGES_SIZE, see, &s, &e);
    return rc == 0 ? s.pages : rc == ERR_GONE ? "gone" : "failed";
}

static int begin(void **state)
{
    struct err e = {0};
    (void)state;
    if (pages_open(&p, &e) < 0) {
        print_message("# not available here: %s\n", e.msg);
        p = NULL;
        return 0;
    }
    memory = mmap(NULL, N * PAGES_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memset(memory, 1, N * PAGES_SIZE);
    assert_int_equal(pages_watch(p, memory, N * PAGES_SIZE, &e), 0);
    return 0;
}

static int end(void **state)
{
    (void)state;
    if (p)
        munmap(memory, N * PAGES_SIZE);
    pages_close(p);
    return 0;
}

static char expected[N + 1];
static const char *only(int a, int b)
{
    memset(expected, '.', N);
    for (int i = a; i < b; i++)
        expected[i] = 'w';
    return expected;
}

static void test_writes(void **state)
{
    (void)state;
    if (!p)
        skip();
    assert_string_equal(written(), only(0, 0));
    memory[5 * PAGES_SIZE + 7] = 2;
    assert_string_equal(written(), only(5, 6));
    assert_string_equal(written(), only(0, 0));
    volatile char c = memory[9 * PAGES_SIZE]; /* reading is no writing */
    (void)c;
    assert_string_equal(written(), only(0, 0));
    memset(memory + 10 * PAGES_SIZE, 3, 20 * PAGES_SIZE);
    assert_string_equal(written(), only(10, 30));
}

static void test_writes_by_the_system(void **state)
{
    int fds[2];
    (void)state;
    if (!p)
        skip();
    assert_int_equal(pipe(fds), 0);
    assert_int_equal(write(fds[1], "abc", 3), 3);
    assert_int_equal(read(fds[0], memory + 3 * PAGES_SIZE, 3), 3);
    assert_string_equal(written(), only(3, 4));
    close(fds[0]);
    close(fds[1]);
}

static void test_given_back(void **state)
{
    (void)state;
    if (!p)
        skip();
    madvise(memory + 4 * PAGES_SIZE, 2 * PAGES_SIZE, MADV_DONTNEED); /* reads as zeros now */
    assert_string_equal(written(), only(4, 6));
}

static void test_mapped_anew(void **state)
{
    (void)state;
    if (!p)
        skip();
    mmap(memory, N * PAGES_SIZE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED,
         -1, 0);
    assert_string_equal(written(), "gone");
}

/* A forked process's writes are its own, and ours are seen as before. */
static void test_fork(void **state)
{
    (void)state;
    if (!p)
        skip();
    pid_t pid = fork();
    if (pid == 0) {
        memory[PAGES_SIZE] = 9;
        _exit(0);
    }
    waitpid(pid, NULL, 0);
    assert_string_equal(written(), only(0, 0));
    memory[2 * PAGES_SIZE] = 9;
    assert_string_equal(written(), only(2, 3));
}

static void test_file(void **state)
{
    FILE *f = tmpfile();
    static char text[3 << 16]; /* at least three pages */
    struct err e = {0};
    (void)state;
    if (!p)
        skip();
    memset(text, 'x', sizeof text);
    assert_int_equal(fwrite(text, 1, sizeof text, f), sizeof text);
    fflush(f);
    char *was = memory;
    memory = mmap(NULL, sizeof text, PROT_READ | PROT_WRITE, MAP_PRIVATE, fileno(f), 0);
    struct seen s = {.base = memory};
    memset(s.pages, '.', N);
    assert_int_equal(pages_watch(p, memory, sizeof text, &e), 0);
    volatile char c = memory[0];
    memory[PAGES_SIZE] = c;
    assert_int_equal(pages_written(p, memory, sizeof text, see, &s, &e), 0);
    assert_string_equal(s.pages, only(1, 2));
    munmap(memory, sizeof text);
    memory = was;
    fclose(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_writes, begin, end),
        cmocka_unit_test_setup_teardown(test_writes_by_the_system, begin, end),
        cmocka_unit_test_setup_teardown(test_given_back, begin, end),
        cmocka_unit_test_setup_teardown(test_mapped_anew, begin, end),
        cmocka_unit_test_setup_teardown(test_fork, begin, end),
        cmocka_unit_test_setup_teardown(test_file, begin, end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
