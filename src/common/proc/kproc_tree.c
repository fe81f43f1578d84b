/* A kernel's threads and the processes below it: where they run, and how much. */
#include <dirent.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "base/files/fs.h"
#include "base/process/proc.h"
#include "proc/kproc.h"
#include "proc/ksender.h"

#define STATUS_MAX ((size_t)1 << 16)

static void pin(void *arg, pid_t pid, pid_t thread, int depth)
{
    (void)pid, (void)depth;
    sched_setaffinity(thread, sizeof(cpu_set_t), arg); /* fails when it has just ended */
}

void kproc_pin(pid_t pid, int below, const uint32_t *cores, size_t n)
{
    cpu_set_t set;
    CPU_ZERO(&set);
    for (size_t i = 0; i < n; i++)
        CPU_SET(cores[i], &set);
    if (n == 0 && sched_getaffinity(0, sizeof set, &set) < 0)
        return;
    proc_walk(pid, below, pin, &set);
    proc_walk(pid, below, pin, &set); /* one may have started another while we looked */
}

static void add(void *arg, pid_t pid, pid_t thread, int depth)
{
    struct kproc_below *below = arg;
    struct proc_stat p;
    if (!depth)
        return;
    below->works += proc_stat(pid, thread, &p) && (p.state == 'R' || p.state == 'D');
    if (thread == pid)
        below->used_us += (proc_stat(pid, 0, &p) ? p.cpu_us : 0) + 1; /* one for being there */
}

struct kproc_below kproc_below(pid_t pid)
{
    struct kproc_below below = {0};
    proc_walk(pid, 1, add, &below);
    return below;
}

/* Character devices /dev/nvidia0 to 247; those beyond are for control. */
static int is_gpu(const struct stat *st)
{
    return S_ISCHR(st->st_mode) && major(st->st_rdev) == 195 && minor(st->st_rdev) < 248;
}

static void look_for_gpu(void *arg, pid_t pid, pid_t thread, int depth)
{
    int *found = arg;
    char path[64];
    struct stat st;
    (void)depth;
    if (*found || thread != pid)
        return;
    snprintf(path, sizeof path, "/proc/%d/fd", pid);
    DIR *d = opendir(path);
    for (struct dirent *de; d && !*found && (de = readdir(d));)
        *found = fstatat(dirfd(d), de->d_name, &st, 0) == 0 && is_gpu(&st);
    if (d)
        closedir(d);
}

int kproc_on_gpu(pid_t pid)
{
    int found = 0;
    proc_walk(pid, 1, look_for_gpu, &found);
    return found;
}

struct memory {
    int exactly;
    uint64_t bytes;
};

/* The sum of these lines, such as "RssAnon:  1024 kB"; -1: there are none. */
static int64_t sum_of(pid_t pid, const char *file, const char *const names[2])
{
    char path[64];
    int64_t kib = -1;
    snprintf(path, sizeof path, "/proc/%d/%s", pid, file);
    autobuf struct buf b = BUF_INIT(STATUS_MAX);
    if (fs_read_path(path, b.max, &b, NULL) < 0)
        return kib;
    for (int i = 0; i < 2 && names[i]; i++) {
        const char *found = strstr(buf_str(&b), names[i]);
        if (found)
            kib = (kib < 0 ? 0 : kib) + strtoll(found + strlen(names[i]), NULL, 10);
    }
    return kib;
}

static void add_memory(void *arg, pid_t pid, pid_t thread, int depth)
{
    static const char *const rss[2] = {"\nRssAnon:", "\nRssShmem:"};
    static const char *const pss[2] = {"\nPss_Anon:", "\nPss_Shmem:"};
    static const char *const whole_pss[2] = {"\nPss:", NULL};
    struct memory *m = arg;
    if (thread != pid || (m->exactly && depth > 0 && ksender_is(pid)))
        return;
    int64_t kib = m->exactly ? sum_of(pid, "smaps_rollup", pss) : -1;
    if (kib < 0) {
        /* Before Linux 5.3, there are only two upper bounds: one counts the pages that forked
         * workers share in full, and the other includes mapped files. */
        int64_t share = m->exactly ? sum_of(pid, "smaps_rollup", whole_pss) : -1;
        kib = sum_of(pid, "status", rss);
        if (share >= 0 && share < kib)
            kib = share;
    }
    if (m->exactly) { /* a cell's programs and ranks take savepoints too */
        kib -= ksender_staging_kib(pid);
        int64_t resident = sum_of(pid, "status", rss); /* the area may have just been freed */
        kib = resident < kib ? resident : kib;
    }
    m->bytes += kib < 0 ? 0 : (uint64_t)kib << 10;
}

uint64_t kproc_memory(pid_t pid, int exactly)
{
    struct memory m = {.exactly = exactly};
    proc_walk(pid, 1, add_memory, &m);
    return m.bytes;
}

uint64_t kproc_own_memory(pid_t pid)
{
    struct memory m = {0};
    add_memory(&m, pid, pid, 0);
    return m.bytes;
}

static void signal_one(void *arg, pid_t pid, pid_t thread, int depth)
{
    if (depth && thread == pid)
        kill(pid, *(const int *)arg);
}

void kproc_signal_below(pid_t pid, int sig)
{
    proc_walk(pid, 1, signal_one, &sig);
}

struct each {
    void (*fn)(void *arg, pid_t pid);
    void *arg;
};

static void call_once(void *arg, pid_t pid, pid_t thread, int depth)
{
    const struct each *each = arg;
    (void)depth;
    if (thread == pid)
        each->fn(each->arg, pid);
}

void kproc_each(pid_t pid, void (*fn)(void *arg, pid_t pid), void *arg)
{
    struct each each = {fn, arg};
    proc_walk(pid, 1, call_once, &each);
}
