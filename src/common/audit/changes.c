/* System calls are made directly here, because libc's wrappers lead back into the hooks. */
#include "audit/changes.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <link.h>
#include <linux/fs.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "audit/keeping.h"

#define JOURNAL_BYTES_MAX (64 << 20)
#define MOVED_ENTRIES_MAX 100000
#define MOVED_DEPTH_MAX 16
#define MOVED_AWAY 'v' /* the kind of record for the source of a rename */

/* One hooked call. */
struct call {
    const char *folder;
    struct journal_header header;
    int journal;
    int entries_left; /* of a folder that is renamed */
    char path[AUDIT_PATH_MAX], target[AUDIT_PATH_MAX];
};

static struct {
    pid_t pid;
    uintptr_t start, size;
} interpreter;

static int find_interpreter(struct dl_phdr_info *info, size_t size, void *function)
{
    (void)size;
    for (size_t i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &info->dlpi_phdr[i];
        uintptr_t start = info->dlpi_addr + segment->p_vaddr;
        if (segment->p_type == PT_LOAD && (uintptr_t)function - start < segment->p_memsz) {
            interpreter.start = start;
            interpreter.size = segment->p_memsz;
            interpreter.pid = getpid();
            return 1;
        }
    }
    return 0;
}

void reitos_audit_exempt(const void *function)
{
    interpreter.size = 0;
    dl_iterate_phdr(find_interpreter, (void *)(uintptr_t)function);
}

/* Returns the journal's folder, or NULL if this call is not to be recorded. */
static const char *find_folder(const void *caller)
{
    if ((uintptr_t)caller - interpreter.start < interpreter.size && getpid() == interpreter.pid)
        return NULL;
    const char *folder = audit_find_variable(environ, AUDIT_ENV_WRITES);
    return folder && *folder && !audit_is_paused() ? folder : NULL;
}

/* ---- the journal ---- */

static int open_journal(const char *folder)
{
    char path[AUDIT_PATH_MAX];
    snprintf(path, sizeof path, "%s/journal", folder);
    return (int)syscall(SYS_openat, AT_FDCWD, path, O_RDWR | O_APPEND | O_CLOEXEC);
}

static bool begin(struct call *call, const char *folder)
{
    call->folder = folder;
    call->journal = open_journal(folder);
    call->entries_left = MOVED_ENTRIES_MAX;
    long size = syscall(SYS_pread64, call->journal, &call->header, sizeof call->header, 0);
    call->header.ignored[sizeof call->header.ignored - 1] = '\0';
    return size == sizeof call->header;
}

static void end(const struct call *call)
{
    if (call->journal >= 0)
        syscall(SYS_close, call->journal);
}

static void note_loss(const struct call *call)
{
    syscall(SYS_fchmod, call->journal, 0700);
}

static void append(struct call *call, int kind, const char *path, const struct stat *was,
                   const char *kept)
{
    char record[3 * AUDIT_PATH_MAX + 200];
    const char *target = kind == MOVED_AWAY ? call->target : "";
    struct rlimit limit = {0};
    if (*kept) { /* the reader may have replaced the journal during a long copy */
        end(call);
        call->journal = open_journal(call->folder);
    }
    int size = snprintf(record, sizeof record,
                        "\n%c %d %u %ju %ju %jd %" PRId64 " %" PRId64 "%c%s%c%s%c%s%c;", kind,
                        (int)getpid(), was->st_mode, (uintmax_t)was->st_dev, (uintmax_t)was->st_ino,
                        (intmax_t)was->st_size, audit_nanoseconds(was->st_mtim),
                        audit_nanoseconds(was->st_ctim), 0, path, 0, kept, 0, target, 0);
    getrlimit(RLIMIT_FSIZE, &limit); /* a write beyond it would kill the program */
    rlim_t next = (rlim_t)syscall(SYS_lseek, call->journal, 0, SEEK_END) + sizeof record;
    if (next > JOURNAL_BYTES_MAX || next > limit.rlim_cur ||
        syscall(SYS_write, call->journal, record, size) != size)
        note_loss(call);
}

/* ---- paths ---- */

static bool read_real_path(int dir, const char *path, char out[AUDIT_PATH_MAX])
{
    char link[40];
    long fd = syscall(SYS_openat, dir, path, O_PATH | O_CLOEXEC);
    if (fd < 0)
        return false;
    snprintf(link, sizeof link, "/proc/self/fd/%ld", fd);
    long size = syscall(SYS_readlinkat, AT_FDCWD, link, out, AUDIT_PATH_MAX - 1);
    syscall(SYS_close, fd); /* closing such a descriptor releases no lock */
    out[size < 0 ? 0 : size] = '\0';
    return size > 0;
}

/* Appends a name to a folder's path. Returns false if the result is too long. */
static bool descend(char path[AUDIT_PATH_MAX], const char *name, size_t name_size)
{
    size_t size = strcmp(path, "/") ? strlen(path) : 0;
    int added = snprintf(path + size, AUDIT_PATH_MAX - size, "/%.*s", (int)name_size, name);
    return size + (size_t)added < AUDIT_PATH_MAX - 1;
}

/* Writes the absolute path without links among its folders. Returns false if there is none. */
static bool resolve(const struct call *call, int dir, const char *path, bool follows_link,
                    char out[AUDIT_PATH_MAX])
{
    char folder[AUDIT_PATH_MAX];
    size_t stop = strlen(path);
    while (stop > 1 && path[stop - 1] == '/')
        stop--;
    size_t start = stop;
    while (start > 0 && path[start - 1] != '/')
        start--;
    if (follows_link && path[stop]) /* no file can be written under a folder's name */
        return false;
    bool fits = start < sizeof folder - 1;
    if (follows_link && read_real_path(dir, path, out)) {
        fits = strlen(out) < AUDIT_PATH_MAX - 1;
    } else if (fits) {
        snprintf(folder, sizeof folder, "%.*s.", (int)start, path);
        if (!read_real_path(dir, folder, out))
            return false;
        fits = descend(out, path + start, stop - start);
    }
    if (!fits)
        note_loss(call);
    return fits;
}

static bool starts_with(const char *text, const char *prefix)
{
    return *prefix && !strncmp(text, prefix, strlen(prefix));
}

/* Saves work on the commonest paths that are nobody's output. The reader leaves out more. */
static bool is_ignored(const struct call *call, const char *path)
{
    if (*path != '/' || starts_with(path, call->header.ignored) || starts_with(path, "/proc/"))
        return true;
    return strstr(path, "/__pycache__") || strstr(path, "/site-packages/") ||
           strstr(path, KEPT_SUFFIX);
}

/* A mark is a symbolic link in the folder `marks`, at the marked path with ".mark" appended. Its
 * text starts with "r" if changes are refused there. The nearest mark at or above a path counts. */
static bool is_refused(const struct call *call, const char *path)
{
    char mark[2 * AUDIT_PATH_MAX], answer;
    for (int size = (int)strlen(path); call->header.has_marks && size >= 0; size--) {
        if (path[size] != '/' && path[size] != '\0')
            continue;
        snprintf(mark, sizeof mark, "%s/marks/%.*s.mark", call->folder, size, path);
        if (syscall(SYS_readlinkat, AT_FDCWD, mark, &answer, 1) == 1)
            return answer == 'r';
    }
    return false;
}

/* ---- changes ---- */

static bool is_write(int kind)
{
    return kind == AUDIT_REPLACE || kind == AUDIT_UPDATE || kind == AUDIT_APPEND;
}

/* Returns false if the call will fail, or does not concern a file's contents or name. */
static bool has_effect(int kind, const char *path, mode_t mode)
{
    if (!mode)
        return kind != AUDIT_REMOVE && kind != MOVED_AWAY && kind != AUDIT_LINKED;
    if (is_write(kind))
        return S_ISREG(mode) &&
               (kind == AUDIT_APPEND || syscall(SYS_faccessat, AT_FDCWD, path, W_OK) == 0);
    return kind != AUDIT_MKDIR;
}

/* Records the call with a capital letter, and returns false. */
static bool refuse(struct call *call, int kind, const char *path, const struct stat *was)
{
    append(call, kind - 'a' + 'A', path, was, "");
    return false;
}

/* Keeps and records what is at a resolved path. Returns false if the change is refused. */
static bool observe(struct call *call, int kind, const char *path)
{
    char kept[AUDIT_PATH_MAX] = "";
    struct stat was = {0};
    if (is_ignored(call, path))
        return true;
    if (kind != AUDIT_CREATED)
        syscall(SYS_newfstatat, AT_FDCWD, path, &was, AT_SYMLINK_NOFOLLOW);
    if (!has_effect(kind, path, was.st_mode))
        return true;
    if (kind != AUDIT_CREATED && kind != AUDIT_LINKED && is_refused(call, path))
        return refuse(call, kind, path, &was);
    audit_before_change();
    if (S_ISLNK(was.st_mode)) /* its text is all that there is to keep */
        syscall(SYS_readlinkat, AT_FDCWD, path, kept, sizeof kept - 1);
    struct endangered file = {call->folder, &call->header, path, &was, (enum audit_kind)kind};
    enum kept outcome = S_ISREG(was.st_mode) ? keeping_keep(&file, kept) : NOT_KEPT;
    if (outcome == RESULT_NOT_KEPT)
        return refuse(call, kind, path, &was);
    if (outcome == KEPT_BY_LINK && kind == AUDIT_REPLACE) {
        append(call, AUDIT_REMOVE, path, &was, kept);
        keeping_replace_by_empty(&file);
        append(call, kind, path, &(struct stat){0}, "");
    } else {
        append(call, kind, path, &was, kept);
    }
    return true;
}

/* Not inlined, so that the calls which change nothing do not need its stack. */
__attribute__((noinline)) static bool observe_change(const char *folder, enum audit_kind kind,
                                                     int dir, const char *path)
{
    struct call call;
    int saved = errno;
    bool is_allowed = true;
    if (begin(&call, folder) && resolve(&call, dir, path, is_write((int)kind), call.path))
        is_allowed = observe(&call, (int)kind, call.path);
    end(&call);
    errno = saved;
    return is_allowed;
}

bool audit_allows_change(enum audit_kind kind, int dir, const char *path, const void *caller)
{
    bool changes_name = kind == AUDIT_REMOVE || kind == AUDIT_MKDIR || kind == AUDIT_CREATED ||
                        kind == AUDIT_LINKED;
    if (!path || !*path || !(changes_name || is_write((int)kind)))
        return true;
    const char *folder = find_folder(caller);
    return !folder || observe_change(folder, kind, dir, path);
}

static bool observe_move(struct call *call, int depth);

/* NOLINTNEXTLINE(misc-no-recursion): MOVED_DEPTH_MAX bounds it */
static bool observe_entry(struct call *call, const char *name, int depth)
{
    size_t path_size = strlen(call->path), target_size = strlen(call->target);
    bool is_allowed = true;
    if (--call->entries_left > 0 && depth < MOVED_DEPTH_MAX &&
        descend(call->path, name, strlen(name)) && descend(call->target, name, strlen(name)))
        is_allowed = observe_move(call, depth + 1);
    else
        note_loss(call);
    call->path[path_size] = '\0';
    call->target[target_size] = '\0';
    return is_allowed;
}

/* Records the rename of `path` to `target`, and that of each entry if it is a folder. */
/* NOLINTNEXTLINE(misc-no-recursion) */
static bool observe_move(struct call *call, int depth)
{
    _Alignas(struct dirent64) char entries[sizeof(struct dirent64)];
    bool is_allowed =
        observe(call, MOVED_AWAY, call->path) && observe(call, AUDIT_MKDIR, call->target);
    int flags = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC;
    long size, fd = syscall(SYS_openat, AT_FDCWD, call->path, flags);
    if (fd < 0)
        return is_allowed;
    while (call->entries_left > 0 &&
           (size = syscall(SYS_getdents64, fd, entries, sizeof entries)) > 0) {
        for (long at = 0; is_allowed && at < size;) {
            const struct dirent64 *entry = (const void *)(entries + at);
            if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
                is_allowed = observe_entry(call, entry->d_name, depth);
            at += entry->d_reclen;
        }
    }
    syscall(SYS_close, fd);
    return is_allowed;
}

bool audit_allows_rename(int from_dir, const char *from, int to_dir, const char *to, unsigned flags,
                         const void *caller)
{
    struct call call;
    const char *folder = find_folder(caller);
    if (!folder || !from || !to)
        return true;
    int saved = errno;
    bool is_allowed = true;
    if (begin(&call, folder) && resolve(&call, from_dir, from, false, call.path) &&
        resolve(&call, to_dir, to, false, call.target) &&
        syscall(SYS_newfstatat, from_dir, from, &(struct stat){0}, AT_SYMLINK_NOFOLLOW) == 0) {
        bool replaces = !(flags & RENAME_NOREPLACE);
        is_allowed =
            (!replaces || observe(&call, AUDIT_REMOVE, call.target)) && observe_move(&call, 0);
    }
    end(&call);
    errno = saved;
    return is_allowed;
}

void audit_note_unobserved(const char *program)
{
    struct call call;
    const char *folder = find_folder(NULL);
    if (!folder)
        return;
    int saved = errno;
    snprintf(call.path, sizeof call.path, "%s", program);
    if (begin(&call, folder))
        append(&call, AUDIT_EXECUTE, call.path, &(struct stat){0}, "");
    end(&call);
    errno = saved;
}

int reitos_audit_if_new(const char *path)
{
    const char *folder = find_folder(NULL);
    if (!folder ||
        syscall(SYS_newfstatat, AT_FDCWD, path, &(struct stat){0}, AT_SYMLINK_NOFOLLOW) == 0)
        return false;
    return observe_change(folder, AUDIT_REPLACE, AT_FDCWD, path);
}

void reitos_audit_before_update(const char *path)
{
    audit_allows_change(AUDIT_UPDATE, AT_FDCWD, path, NULL);
}
