/* System calls are made directly here, because libc's wrappers lead back into the hooks. */
#include "audit/log.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <link.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "audit/keeping.h"

#define SEEN_SLOTS (1U << 20)
#define EVENT_WORDS (1U << 25) /* 256 MiB, allocated only as they are used */
#define GUARD_START_S 20
#define FNV_PRIME 0x100000001b3ULL
#define THREAD_LOCAL __attribute__((tls_model("initial-exec"))) _Thread_local

struct event {
    _Atomic uint32_t bytes; /* stored last; 0 while the event is incomplete */
    uint32_t kind, pid, mode;
    uint64_t tag, size, inode;
    int64_t mtime_ns, ctime_ns;
    char text[];
};
_Static_assert(sizeof(struct event) == 56, "events.py unpacks this layout");

struct log {
    char libraries[16384]; /* path prefixes whose reads are not recorded; "" ends the list */
    _Atomic uint64_t used_words, generation;
    _Atomic uint64_t seen[SEEN_SLOTS];
    uint64_t events[EVENT_WORDS];
};

static struct log *shared;
static void (*guard_function)(void);
static _Atomic bool guards_files;
static _Atomic pid_t guarded_pid; /* stored last */
static THREAD_LOCAL int thread_paused;
static THREAD_LOCAL uint64_t thread_tag;

bool audit_is_paused(void)
{
    return thread_paused;
}

bool audit_is_active(void)
{
    return shared && !thread_paused;
}

void reitos_audit_guard(void (*guard)(void), int with_files)
{
    guard_function = guard;
    guards_files = with_files;
    guarded_pid = getpid();
}

void audit_before_irreversible(void)
{
    if (!guarded_pid || guarded_pid != getpid() || thread_paused)
        return;
    alarm(GUARD_START_S);
    guard_function();
}

void audit_before_change(void)
{
    if (guards_files)
        audit_before_irreversible();
}

/* A data loader opens the same files in every epoch. An evicted slot only costs a duplicate. */
static bool is_duplicate(enum audit_kind kind, const char *text)
{
    uint64_t hash = (shared->generation * 256 + kind) * 0x9e3779b97f4a7c15ULL ^ thread_tag;
    for (; *text; text++)
        hash = (hash ^ (unsigned char)*text) * FNV_PRIME;
    return atomic_exchange(&shared->seen[(hash ^ hash >> 32) % SEEN_SLOTS], hash) == hash;
}

static void append_event(enum audit_kind kind, const char *text, const struct stat *st)
{
    size_t len = strnlen(text, PATH_MAX), words = (sizeof(struct event) + len + 8) / 8;
    uint64_t at = atomic_fetch_add(&shared->used_words, words);
    if (at + words > EVENT_WORDS)
        return;
    struct event *event = (struct event *)&shared->events[at];
    event->kind = kind;
    event->pid = (uint32_t)getpid();
    event->mode = st->st_mode;
    event->tag = thread_tag;
    event->size = (uint64_t)st->st_size;
    event->inode = st->st_ino;
    event->mtime_ns = audit_nanoseconds(st->st_mtim);
    event->ctime_ns = audit_nanoseconds(st->st_ctim);
    memcpy(event->text, text, len);
    event->bytes = (uint32_t)words * 8;
}

void audit_record_text(enum audit_kind kind, const char *text, int fd)
{
    struct stat st = {0};
    int saved = errno;
    if (!audit_is_active() || !text || (fd < 0 && is_duplicate(kind, text)))
        return;
    if (fd >= 0)
        syscall(SYS_fstat, fd, &st);
    append_event(kind, text, &st);
    errno = saved;
}

static const char *make_absolute(int dir, const char *path, char out[PATH_MAX])
{
    char link[32];
    long len;
    if (*path == '/')
        return path;
    if (dir == AT_FDCWD) {
        len = syscall(SYS_getcwd, out, PATH_MAX) - 1;
    } else {
        snprintf(link, sizeof link, "/proc/self/fd/%d", dir);
        len = syscall(SYS_readlinkat, AT_FDCWD, link, out, PATH_MAX);
    }
    if (len <= 0 || (size_t)len + strlen(path) + 2 > PATH_MAX)
        return NULL;
    if (len > 1)
        out[len++] = '/';
    memcpy(out + len, path, strlen(path) + 1);
    return out;
}

static bool is_library_read(enum audit_kind kind, const char *path)
{
    if (kind != AUDIT_READ && kind != AUDIT_STAT && kind != AUDIT_LIST && kind != AUDIT_READLINK)
        return false;
    for (const char *prefix = shared->libraries; *prefix; prefix += strlen(prefix) + 1)
        if (!strncmp(path, prefix, strlen(prefix)))
            return !strstr(path, "/../");
    return false;
}

/* For a relative path that is too long to be made absolute: if its first component is absent, that
 * stands for it. Returns NULL otherwise, and "" if that component is too long to exist. */
static const char *find_absent_start(int dir, const char *path, char out[PATH_MAX])
{
    char first[NAME_MAX + 1] = "";
    struct stat st;
    size_t len = strcspn(path, "/");
    if (*path == '/' || len > NAME_MAX)
        return "";
    memcpy(first, path, len);
    if (syscall(SYS_newfstatat, dir, first, &st, AT_SYMLINK_NOFOLLOW) == 0 || errno != ENOENT)
        return NULL;
    return make_absolute(dir, first, out) ? out : NULL;
}

void audit_record_path(enum audit_kind kind, int dir, const char *path)
{
    char buffer[PATH_MAX];
    struct stat st = {0}; /* stays zero if the file is absent */
    int saved = errno;
    /* IPython's HTML() tests whether its text names a file. Linux refuses a name this long. */
    if (!audit_is_active() || !path || !*path || strnlen(path, PATH_MAX) == PATH_MAX)
        return;
    const char *absolute = make_absolute(dir, path, buffer);
    if (!absolute && kind == AUDIT_STAT)
        absolute = find_absent_start(dir, path, buffer);
    if (!absolute) {
        audit_record_text(AUDIT_UNTRACEABLE, "a path that cannot be resolved", -1);
    } else if (*absolute && !is_library_read(kind, absolute) && !is_duplicate(kind, absolute)) {
        if (kind != AUDIT_CREATED)
            syscall(SYS_newfstatat, dir, path, &st, 0);
        append_event(kind, absolute, &st);
    }
    errno = saved;
}

const char *audit_find_variable(char *const *env, const char *name)
{
    size_t len = strlen(name);
    for (; len && env && *env; env++)
        if (!strncmp(*env, name, len) && (*env)[len] == '=')
            return *env + len + 1;
    return NULL;
}

int reitos_audit_attach(const char *path)
{
    int fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return errno;
    /* The path contains a process ID, which may have been reused: accept only our kind of file. */
    bool is_log = fcntl(fd, F_GET_SEALS) > 0 && lseek(fd, 0, SEEK_END) >= (off_t)sizeof *shared;
    void *map =
        is_log ? mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0) : MAP_FAILED;
    int error = is_log ? errno : EINVAL;
    close(fd);
    if (map == MAP_FAILED)
        return error;
    shared = map;
    return 0;
}

const char *reitos_audit_events(void)
{
    return shared ? (const char *)shared->events : NULL;
}

int64_t reitos_audit_position(void)
{
    if (!shared)
        return -1;
    uint64_t words = shared->used_words;
    return words > EVENT_WORDS ? -1 : (int64_t)words * 8;
}

int64_t reitos_audit_mark(void)
{
    int64_t position = reitos_audit_position();
    if (shared)
        shared->generation++;
    return position;
}

int reitos_audit_pause(int pause)
{
    int previous = thread_paused;
    thread_paused = pause;
    return previous;
}

uint64_t reitos_audit_tag(uint64_t tag)
{
    uint64_t previous = thread_tag;
    thread_tag = tag;
    return previous;
}

void reitos_audit_text(int kind, const char *text)
{
    audit_record_text((enum audit_kind)kind, text, -1);
}

static int record_library(struct dl_phdr_info *info, size_t size, void *arg)
{
    (void)size;
    (void)arg;
    if (strchr(info->dlpi_name, '/') && !strstr(info->dlpi_name, "/libreitos-"))
        audit_record_path(AUDIT_READ, AT_FDCWD, info->dlpi_name);
    return 0;
}

void reitos_audit_libraries(void)
{
    dl_iterate_phdr(record_library, NULL);
}

__attribute__((constructor)) static void attach_child(void)
{
    int saved = errno;
    const char *path = audit_find_variable(environ, AUDIT_ENV_LOG);
    if (path && reitos_audit_attach(path) == 0)
        reitos_audit_libraries();
    errno = saved;
}
