/* store/piece_writer.h on a disk that refuses, fills up or loses its writer, and piece_checker.h.
 */
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/files/fs.h"
#include "store/piece_checker.h"
#include "store/piece_writer.h"

#define RUN ((size_t)40) /* pieces; long enough for a direct write */
#define PIECES (3 * RUN)

static struct fixture {
    char path[64];
    struct store *store;
    struct chunk_id earlier[PIECES], ids[PIECES];
    int (*fault)(bool direct); /* returns the errno for a write, or 0 */
    int writes_left, direct_writes;
} f;

/* Replaces libc's. It writes at most half a run, so that faults also strike in the middle of one.
 */
ssize_t pwritev(int fd, const struct iovec *parts, int n, off_t offset)
{
    bool direct = fcntl(fd, F_GETFL) & O_DIRECT;
    if (f.fault && (errno = f.fault(direct)))
        return -1;
    ssize_t done =
        syscall(SYS_pwritev, fd, parts, (size_t)n < RUN / 2 ? (size_t)n : RUN / 2, offset, 0);
    f.direct_writes += direct && done > 0;
    return done;
}

static struct slice fill(char *to, int seed, size_t number)
{
    memset(to, seed, STORE_PIECE);
    put_le64(to, number);
    return (struct slice){to, number == PIECES - 1 ? 100 : STORE_PIECE};
}

static int save(int seed, struct chunk_id *ids)
{
    struct store_batch *batch = store_begin(f.store);
    struct piece_writer *w = NULL;
    int rc = piece_writer_new(batch, &w, NULL);
    for (size_t i = 0; i < PIECES && rc == 0; i++) {
        ids[i] = piece_writer_add(w, fill(piece_writer_window(w) + i % RUN * STORE_PIECE, seed, i));
        if (i % RUN == RUN - 1)
            rc = piece_writer_submit(w, NULL);
    }
    if (rc == 0)
        rc = piece_writer_wait(w, NULL);
    piece_writer_free(w);
    if (rc == 0)
        rc = store_sync(batch, NULL);
    store_end(batch);
    return rc;
}

static void reopen(void)
{
    struct store_usage usage;
    f.fault = NULL;
    store_close(f.store);
    assert_int_equal(store_open(f.path, &(struct store_options){0}, &f.store, NULL), 0);
    store_usage(f.store, &usage);
    assert_int_equal(usage.damaged, 0);
}

static void expect_saved(int seed, const struct chunk_id *ids)
{
    char bytes[STORE_PIECE];
    for (size_t i = 0; i < PIECES; i++) {
        struct chunk c;
        assert_int_equal(store_get(f.store, &ids[i], &c, NULL), 0);
        assert_int_equal(c.len, fill(bytes, seed, i).len);
        assert_int_equal(memcmp(c.data, bytes, c.len), 0);
        chunk_free(&c);
    }
}

static int set_up(void **state)
{
    (void)state;
    f = (struct fixture){.path = "/tmp/reitos-pieces-XXXXXX"};
    assert_non_null(mkdtemp(f.path));
    reopen();
    return save(1, f.earlier);
}

static int tear_down(void **state)
{
    (void)state;
    struct fs_root top;
    reopen();
    assert_int_equal(store_verify(f.store, &(struct store_check){0}, NULL), 0);
    store_close(f.store);
    assert_int_equal(fs_root_open("/tmp", &top, NULL), 0);
    assert_int_equal(fs_remove_tree(&top, f.path + 5, NULL), 0);
    fs_root_close(&top);
    return 0;
}

static char *first_pack(void)
{
    return xasprintf("%s/packs/0000000001.pack", f.path);
}

static bool allows_direct_writes(void)
{
    autofree char *pack = first_pack();
    autofd int fd = open(pack, O_WRONLY | O_DIRECT | O_CLOEXEC);
    return fd >= 0 && fs_is_local(f.path);
}

static void test_runs_are_written_directly(void **state)
{
    (void)state;
    expect_saved(1, f.earlier);
    assert_int_equal(f.direct_writes, allows_direct_writes() ? 6 : 0);
}

static int refuse_direct(bool direct)
{
    return direct && f.writes_left-- <= 0 ? EINVAL : 0;
}

static void test_refused_direct_writes_use_the_page_cache(void **state)
{
    (void)state;
    f.fault = refuse_direct;
    f.writes_left = 1;
    assert_int_equal(save(2, f.ids), 0);
    expect_saved(2, f.ids);
}

static int fill_up(bool direct)
{
    (void)direct;
    return f.writes_left-- <= 0 ? ENOSPC : 0;
}

static void test_disk_is_full_at_each_write(void **state)
{
    (void)state;
    int writes = 0;
    for (;; writes++) {
        f.fault = fill_up;
        f.writes_left = writes;
        int rc = save(2 + writes, f.ids);
        reopen();
        expect_saved(1, f.earlier);
        if (rc == 0)
            break;
        assert_int_equal(rc, ERR_FULL);
    }
    assert_true(writes >= 9);
    expect_saved(2 + writes, f.ids);
}

static int die(bool direct)
{
    return fill_up(direct) ? kill(getpid(), SIGKILL) : 0;
}

static void test_killed_at_each_write(void **state)
{
    (void)state;
    for (int writes = 0; writes < 10; writes++) {
        int status;
        store_close(STEAL(f.store));
        pid_t pid = fork();
        if (pid == 0) {
            reopen();
            f.fault = die;
            f.writes_left = writes;
            _exit(save(2 + writes, f.ids));
        }
        assert_int_equal(waitpid(pid, &status, 0), pid);
        assert_true(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
        reopen();
        expect_saved(1, f.earlier);
    }
}

/* The read notices the loss. It would deadlock if a direct write held the store's lock. */
static int remove_pack_and_read(bool direct)
{
    autofree char *pack = first_pack(), *folder = xasprintf("%s/packs", f.path);
    const struct timespec changed[2] = {{1, 0}, {1, 0}}; /* the clock may not have ticked */
    struct chunk c;
    if (direct && unlink(pack) == 0 && utimensat(AT_FDCWD, folder, changed, 0) == 0 &&
        store_get(f.store, f.earlier, &c, NULL) != ERR_NOT_FOUND)
        abort();
    return 0;
}

static void test_pack_is_lost_during_a_direct_write(void **state)
{
    (void)state;
    if (!allows_direct_writes())
        skip();
    f.fault = remove_pack_and_read;
    assert_int_equal(save(2, f.ids), ERR_IO);
    assert_false(store_has(f.store, NULL, f.ids));
    assert_int_equal(save(2, f.ids), 0);
    expect_saved(2, f.ids);
}

static void test_checker_confirms_only_intact_pieces(void **state)
{
    (void)state;
    struct store_place place;
    autofree char *pack = first_pack();
    autofd int fd = open(pack, O_WRONLY | O_CLOEXEC);
    reopen();
    assert_int_equal(save(2, f.ids), 0);
    assert_int_equal(store_locate(f.store, &f.earlier[7], &place, NULL, NULL), 0);
    assert_int_equal(pwrite(fd, "x", 1, place.offset + STORE_PIECE - 1), 1);
    struct piece_checker *c = piece_checker_new(f.store);
    for (size_t i = 0; i < PIECES - 1; i++) {
        assert_int_equal(piece_checker_confirms(c, &f.earlier[i], STORE_PIECE), i != 7);
        assert_true(piece_checker_confirms(c, &f.ids[i], STORE_PIECE));
    }
    assert_true(piece_checker_confirms(c, &f.ids[PIECES - 1], 100));
    assert_false(piece_checker_confirms(c, &f.ids[PIECES - 1], 99));
    piece_checker_free(c);
    assert_int_equal(pwrite(fd, "\1", 1, place.offset + STORE_PIECE - 1), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_runs_are_written_directly, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_refused_direct_writes_use_the_page_cache, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_disk_is_full_at_each_write, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_killed_at_each_write, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pack_is_lost_during_a_direct_write, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_checker_confirms_only_intact_pieces, set_up,
                                        tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
