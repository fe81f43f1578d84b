/* Each way of closing descriptors, in a child whose system calls a seccomp filter denies. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/close_fds.h"

enum { FDS = 500, KEPT = 100, NO_CALL = 9999, UNSUPPORTED = 77 };

static void deny(unsigned call)
{
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | ENOSYS),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof code / sizeof *code, code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) < 0)
        _exit(UNSUPPORTED);
}

static void expect_open(int first, int last)
{
    for (int fd = 0; fd < FDS; fd++)
        if ((fcntl(fd, F_GETFD) >= 0) != (first <= fd && fd <= last))
            _exit(1);
}

static void *isolate(void *unused)
{
    if (close_fds_in_thread(KEPT))
        expect_open(KEPT, KEPT);
    else if (syscall(SYS_unshare, CLONE_FILES) == 0)
        _exit(2); /* it gave up without need */
    return unused;
}

static void check_without(unsigned call, unsigned other_call)
{
    pid_t child = fork();
    if (child == 0) {
        pthread_t thread;
        for (int fd = 0; fd < FDS; fd++)
            dup2(STDERR_FILENO, fd);
        deny(call);
        deny(other_call);
        if (pthread_create(&thread, NULL, isolate, NULL) || pthread_join(thread, NULL))
            _exit(3);
        expect_open(0, FDS);
        close_fds_from(KEPT + 1);
        expect_open(0, KEPT);
        _exit(0);
    }
    int status;
    assert_int_equal(waitpid(child, &status, 0), child);
    if (WEXITSTATUS(status) == UNSUPPORTED)
        skip();
    assert_int_equal(status, 0);
}

static void test_every_fallback(void **state)
{
    (void)state;
    check_without(NO_CALL, NO_CALL);
    check_without(SYS_close_range, NO_CALL);
    check_without(SYS_close_range, SYS_getdents64);
    check_without(SYS_close_range, SYS_unshare);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_every_fallback)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
