/* The recovery of an interrupted save must not overwrite what it has not copied. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <sys/syscall.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "cli/proxy/interrupted_save.h"

static const char *concurrent_save; /* what another program saves during the next fsync() */

static void write_text(const char *name, const char *text)
{
    FILE *file = fopen(name, "we");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static void assert_text(const char *name, const char *expected)
{
    char text[64] = "";
    FILE *file = fopen(name, "re");
    assert_non_null(file);
    assert_non_null(fgets(text, sizeof text, file));
    assert_int_equal(fclose(file), 0);
    assert_string_equal(text, expected);
}

int fsync(int fd)
{
    if (concurrent_save)
        write_text("a.ipynb", concurrent_save);
    concurrent_save = NULL;
    return syscall(SYS_fsync, fd);
}

static int enter_folder(void **state)
{
    *state = xstrdup("/tmp/reitos-save-XXXXXX");
    assert_non_null(mkdtemp(*state));
    return chdir(*state);
}

static int remove_folder(void **state)
{
    autofree char *path = *state;
    struct fs_root top;
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, path + sizeof "/tmp", NULL), 0);
    fs_root_close(&top);
    return chdir("/");
}

static int recover_after_writing(const char *incomplete)
{
    struct err e = {0};
    write_text(".~a.ipynb", "{}");
    write_text("a.ipynb", incomplete);
    return interrupted_save_recover("a.ipynb", &e);
}

static void test_each_incomplete_text_is_kept(void **state)
{
    (void)state;
    assert_int_equal(recover_after_writing("{\"first"), 0);
    assert_int_equal(recover_after_writing("{\"second"), 0);
    assert_text("a.ipynb", "{}");
    assert_text("a.ipynb.invalid", "{\"first");
    assert_text("a.ipynb.invalid.2", "{\"second");
}

static void test_save_during_the_recovery_is_kept(void **state)
{
    (void)state;
    concurrent_save = "{\"cells\": []}";
    assert_int_equal(recover_after_writing("{"), ERR_CONFLICT);
    assert_text("a.ipynb", "{\"cells\": []}");
    assert_text(".~a.ipynb", "{}");
}

#define IN_FOLDER(test) cmocka_unit_test_setup_teardown(test, enter_folder, remove_folder)

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_FOLDER(test_each_incomplete_text_is_kept),
        IN_FOLDER(test_save_during_the_recovery_is_kept),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
