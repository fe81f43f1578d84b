#include "staging.h"

#include <assert.h>
#include <linux/futex.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "base/bytes.h"
#include "base/close_fds.h"
#include "base/err.h"

#define HUGE_PAGE ((size_t)2 << 20)
#define STEP (2 * HUGE_PAGE)
#define HOLDER_NAME "reitos-staging"
#define FILE_NAME "reitos-staging" /* as in proc/ksender.c */
#define BYTES_PER_HEADER_BYTE 512  /* a frame has 8 bytes of header, and on average over 4 KiB */
#define CHECK_NS 20000000
#ifndef MADV_POPULATE_WRITE
#define MADV_POPULATE_WRITE 23 /* from Linux 5.14 */
#endif

static void *map_area(size_t size)
{
    void *base = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (base == MAP_FAILED)
        return base;
    /* The shim recognizes the area by this otherwise useless pair of flags (proc/ksender.c). */
    if (madvise(base, size, MADV_DONTFORK) < 0 || madvise(base, size, MADV_WIPEONFORK) < 0) {
        munmap(base, size);
        return MAP_FAILED;
    }
    IGNORE_RESULT(madvise(base, size, MADV_HUGEPAGE)); /* small pages are only slower */
    return base;
}

static size_t whole_pages(size_t bytes)
{
    return (bytes + HUGE_PAGE - 1) / HUGE_PAGE * HUGE_PAGE;
}

size_t staging_shared_size(size_t bytes)
{
    return bytes + bytes / BYTES_PER_HEADER_BYTE + 2 * sizeof(uint64_t);
}

/* Replaces the area with a shared one, unless the system refuses that. */
static void try_sharing(struct staging *s, size_t size)
{
    struct own_fd file = own_fd_take(memfd_create(FILE_NAME, MFD_CLOEXEC));
    void *base = MAP_FAILED;
    if (file.is_set && ftruncate(file.number, (off_t)size) == 0)
        base = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, file.number, 0);
    if (base == MAP_FAILED || madvise(base, size, MADV_DONTFORK) < 0) {
        if (base != MAP_FAILED)
            munmap(base, size);
        own_fd_close(&file);
        return;
    }
    IGNORE_RESULT(madvise(base, size, MADV_HUGEPAGE)); /* few hosts allow it for shared memory */
    staging_release(s);
    s->file = file;
    s->base = base;
    s->size = size;
}

static bool is_handed_over(const struct staging *s)
{
    return handover_state(&s->socket) != HANDOVER_NONE;
}

/* Precedes any change to a save that was handed over, so the daemon never stores a mixed one. */
static void erase_serial(struct staging *s)
{
    if (s->socket.is_set)
        put_le64(s->base, 0);
    atomic_thread_fence(memory_order_seq_cst);
}

static bool resize(struct staging *s, size_t size)
{
    if (s->file.is_set && ftruncate(own_fd_get(&s->file), (off_t)size) < 0)
        return false;
    void *base = s->base ? mremap(s->base, s->size, size, MREMAP_MAYMOVE) : map_area(size);
    if (base == MAP_FAILED)
        return false;
    s->base = base;
    s->size = size;
    return true;
}

/* How much of `len` bytes at `at` precedes the next multiple of STEP. Steps thus share no page. */
static size_t step_at(const char *at, size_t len)
{
    return MIN(len, STEP - (uintptr_t)at % STEP);
}

/* ---- holding ---- */

static void stop_holding(struct staging *s)
{
    s->is_held = false;
    s->resident = 0;
    s->has_given_up |= is_handed_over(s);
    erase_serial(s);
    if (madvise(s->base, s->size, s->file.is_set ? MADV_REMOVE : MADV_FREE) < 0)
        IGNORE_RESULT(madvise(s->base, s->size, MADV_DONTNEED));
}

static void fault_in_step(struct staging *s)
{
    char *at = s->base + s->resident;
    size_t len = step_at(at, s->size - s->resident), page = (size_t)getpagesize();
    if (s->file.is_set) { /* both ways allocate these pages, and leave a save in them intact */
        if (madvise(at, len, MADV_POPULATE_WRITE) < 0)
            for (size_t i = 0; i < len; i += page)
                (void)((volatile char *)at)[i];
        s->resident += len;
        return;
    }
    uint64_t before = anonymous_bytes(getpid());
    for (size_t i = 0; i < len; i += page)
        ((volatile char *)at)[i] = 1;
    uint64_t after = anonymous_bytes(getpid());
    if (after > before) /* a kept area may have had the pages */
        s->memory_max += MIN(after - before, len);
    s->resident += len;
}

static bool is_told_to_stop(struct staging *s)
{
    if (s->resident == s->size || !s->is_held)
        syscall(SYS_futex, &s->stop, FUTEX_WAIT_PRIVATE, 0, &(struct timespec){0, CHECK_NS});
    return s->stop != 0;
}

static bool has_memory(const struct staging *s)
{
    if (anonymous_bytes(getpid()) > s->memory_max)
        return false;
    return host_has_memory() && groups_have_memory(s->groups);
}

static void *run_holder(void *arg)
{
    struct staging *s = arg;
    if (prctl(PR_SET_NAME, HOLDER_NAME) < 0 || !close_fds_in_thread(own_fd_get(&s->socket)))
        s->is_held = false;
    while (s->is_held && has_memory(s)) {
        if (is_told_to_stop(s))
            return NULL;
        if (s->resident < s->size)
            fault_in_step(s);
    }
    s->is_held = false;
    handover_write(&s->socket);
    while (is_handed_over(s) && host_has_memory() && groups_have_memory(s->groups))
        if (is_told_to_stop(s))
            return NULL;
    stop_holding(s);
    return NULL;
}

static void start_holder(struct staging *s)
{
    assert(s->base && !s->has_holder);
    s->stop = 0;
    s->has_holder = start_without_signals(&s->holder, run_holder, s);
    if (s->has_holder)
        return;
    if (is_handed_over(s))
        staging_release(s);
    else
        stop_holding(s);
}

static void stop_holder(struct staging *s)
{
    if (!s->has_holder)
        return;
    s->stop = 1;
    syscall(SYS_futex, &s->stop, FUTEX_WAKE_PRIVATE, 1);
    pthread_join(s->holder, NULL);
    s->has_holder = false;
}

void staging_hold(struct staging *s, size_t bytes, uint64_t spare, struct memory_groups *groups,
                  bool share)
{
    assert(bytes > 0 && groups && !s->locked);
    stop_holder(s);
    size_t size = whole_pages(share ? staging_shared_size(bytes) : bytes);
    if (share && own_fd_get(&s->file) < 0)
        try_sharing(s, size);
    if (is_handed_over(s))
        size = MAX(size, s->size);
    else if (size < s->size)
        erase_serial(s);
    free(s->groups);
    s->groups = groups;
    if (size < s->size) /* as in unmap() */
        IGNORE_RESULT(madvise(s->base + size, s->size - size, MADV_DONTNEED));
    if (!resize(s, size)) {
        staging_release(s);
        return;
    }
    s->resident = MIN(s->resident, size);
    s->memory_max = anonymous_bytes(getpid()) + spare;
    s->is_kept = true;
    s->is_held = true;
    start_holder(s);
}

/* ---- during a save ---- */

bool staging_reserve(struct staging *s, size_t bytes, bool keep)
{
    stop_holder(s);
    if (is_handed_over(s))
        staging_release(s);
    erase_serial(s);
    own_fd_close(&s->socket);
    s->has_given_up = false;
    size_t size = whole_pages(bytes);
    if (size > s->size) {
        if (!s->file.is_set)
            s->memory_max += size - s->size;
        if (!resize(s, size)) {
            staging_release(s);
            return false;
        }
    }
    s->used = s->pending_count = 0;
    s->is_kept |= keep;
    return true;
}

char *staging_take(struct staging *s, size_t len)
{
    assert(len > 0 && s->used <= s->size && !s->has_holder);
    if (len > s->size - s->used)
        return NULL;
    s->used += len;
    return s->base + s->used - len;
}

const char *staging_copy(struct staging *s, const char *data, size_t len)
{
    char *copy = staging_take(s, len);
    for (size_t at = 0, step; copy && at < len; at += step) {
        if (s->pending_count == STAGING_COPIES_MAX)
            staging_flush(s);
        step = step_at(copy + at, len - at);
        s->pending[s->pending_count++] = (struct copy){copy + at, data + at, step};
    }
    return copy;
}

void staging_flush(struct staging *s)
{
    parallel_copy(s->pending, s->pending_count);
    s->pending_count = 0;
}

bool staging_lock(struct staging *s, char *pages, size_t len)
{
    size_t offset = (uintptr_t)pages - (uintptr_t)s->base;
    assert(!s->has_holder);
    if (s->locked || offset >= s->resident || len > s->resident - offset)
        return false;
    s->locked = pages;
    s->locked_len = len;
    return true;
}

void staging_unlock(struct staging *s)
{
    s->locked = NULL;
}

void staging_hand_over(struct staging *s, uint64_t serial, int socket)
{
    assert(s->file.is_set && s->groups && !s->socket.is_set && s->pending_count == 0);
    put_le64(s->base, serial);
    s->socket = own_fd_take(socket);
    s->resident = MAX(s->resident, s->used - s->used % HUGE_PAGE);
    if (s->locked)
        staging_release(s);
    else
        start_holder(s);
}

void staging_finish(struct staging *s)
{
    if (s->locked || !s->is_kept || !s->base)
        staging_release(s);
    else if (s->is_held)
        start_holder(s);
    else
        stop_holding(s);
}

static void unmap(char *start, const char *end)
{
    if (start == end)
        return;
    /* munmap() alone hides the mapping from the shim before it frees the pages. */
    IGNORE_RESULT(madvise(start, (size_t)(end - start), MADV_DONTNEED));
    munmap(start, (size_t)(end - start));
}

void staging_release(struct staging *s)
{
    stop_holder(s);
    handover_write(&s->socket);
    own_fd_close(&s->socket);
    own_fd_close(&s->file);
    if (s->locked) {
        unmap(s->base, s->locked);
        unmap(s->locked + s->locked_len, s->base + s->size);
    } else if (s->base) {
        unmap(s->base, s->base + s->size);
    }
    free(s->groups);
    *s = (struct staging){0};
}
