/* The pure parts of GPU sharing: device selection, call classes and the host memory budget. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/fs.h"
#include "gate/classify.h"
#include "gate/visible.h"
#include "proc/host_memory.h"
#include "shim/kfiles.h"

#define LEASED "GPU-aa,GPU-bb"

static void settings_select_within_the_lease(void **state)
{
    static const char *const cases[][2] = {{NULL, LEASED},
                                           {"00", LEASED},
                                           {"0", "GPU-aa"},
                                           {"1, 0", "GPU-bb,GPU-aa"},
                                           {"7", "GPU-aa"},
                                           {"0,1,2,3", LEASED},
                                           {"", ""},
                                           {"-1", ""},
                                           {"1,-1,0", "GPU-bb"},
                                           {"GPU-b", "GPU-bb"},
                                           {"GPU-cc", "GPU-aa"}};
    char out[GATE_TEXT_MAX];
    (void)state;
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        visible_map(cases[i][0], LEASED, out);
        assert_string_equal(out, cases[i][1]);
    }
    for (unsigned count = 1; count <= GATE_DEVICES_MAX; count++)
        assert_int_equal(visible_requested(visible_placeholder(count, out)), count);
}

static void random_settings_never_select_another_gpu(void **state)
{
    static const char alphabet[] = "0129,,, -G";
    unsigned short seed[3] = {1, 2, 3};
    (void)state;
    for (int round = 0; round < 20000; round++) {
        char setting[8] = "", out[GATE_TEXT_MAX];
        for (int i = 0; i < round % 8; i++)
            setting[i] = alphabet[nrand48(seed) % (sizeof alphabet - 1)];
        unsigned count = visible_map(setting, LEASED, out);
        assert_in_range(count, 0, 2);
        assert_int_equal(strlen(out), count ? 7 * count - 1 : 0);
        assert_non_null(strstr(LEASED ",GPU-aa", out));
    }
}

static void suffixes_and_unknown_names_are_gated(void **state)
{
    (void)state;
    assert_int_equal(classify_call("cuLaunchKernelEx_ptsz"), CALL_CREATE);
    assert_int_equal(classify_call("cuMemAllocHost_v2"), CALL_MAP_HOST);
    assert_int_equal(classify_call("cuGetProcAddress_v2"), CALL_LOOKUP);
    assert_int_equal(classify_call("cuFutureFunction"), CALL_USE);
}

static void write_file(const char *root, const char *folder, const char *name, const char *text)
{
    autofree char *parent = xasprintf("%s/%s", root, folder);
    autofree char *path = xasprintf("%s/%s", parent, name);
    assert_int_equal(fs_mkdirs(parent, 0700, NULL), 0);
    assert_int_equal(fs_write_path(path, text, strlen(text), 0600, NULL), 0);
}

static void an_ancestor_cgroup_limits_host_memory(void **state)
{
    char root[] = "/tmp/reitos-memory-XXXXXX";
    (void)state;
    assert_non_null(mkdtemp(root));
    write_file(root, "proc", "meminfo", "MemTotal: 1000 kB\nMemAvailable: 600 kB\n");
    write_file(root, "proc/7", "cgroup", "0::/job/step\n");
    write_file(root, "sys/fs/cgroup/job/step", "memory.max", "max\n");
    assert_int_equal(host_memory_available(root, 7), 500 * 1024);
    write_file(root, "sys/fs/cgroup/job", "memory.max", "10000\n");
    write_file(root, "sys/fs/cgroup/job", "memory.current", "5000\n");
    write_file(root, "sys/fs/cgroup/job", "memory.stat", "anon 1\ninactive_file 2000\n");
    assert_int_equal(host_memory_available(root, 7), 6000);
    kfiles_remove_tree(root);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(settings_select_within_the_lease),
        cmocka_unit_test(random_settings_never_select_another_gpu),
        cmocka_unit_test(suffixes_and_unknown_names_are_gated),
        cmocka_unit_test(an_ancestor_cgroup_limits_host_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
