#include "runs/run_files.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <string.h>
#include <sys/file.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/process/proc.h"

#define RUN_FILE_MAX ((size_t)16 << 20) /* as in python/reitos/script/common/run_file.py */
#define SUFFIX ".resume"
#define RANK "rank"

enum { LOCK_OF_SCRIPT = 0, LOCK_UNTIL_EXIT = 2 }; /* bytes; see cli/runner/script_store.c */

static char *folder_of(const char *path)
{
    const char *slash = strrchr(path, '/');
    if (!slash)
        return xstrdup(".");
    return xstrndup(path, slash == path ? 1 : (size_t)(slash - path));
}

static char *stem_of(const char *path)
{
    return xstrndup(path, strlen(path) - (fnmatch("*" SUFFIX, path, 0) ? 0 : strlen(SUFFIX)));
}

char *run_files_job(const char *path)
{
    autofree char *folder = folder_of(path);
    return fnmatch("*" SUFFIX ".d", folder, 0) ? NULL : STEAL(folder);
}

/* Returns where the final ".rankN" or "/rankN" starts, or NULL. */
static char *find_rank(char *stem)
{
    char *start = stem + strlen(stem);
    while (start > stem && *start != '.' && *start != '/')
        start--;
    return fnmatch("[./]" RANK "+([0-9])", start, FNM_EXTMATCH) ? NULL : start;
}

char *run_files_step(const char *path)
{
    char *stem = stem_of(path);
    char *rank = find_rank(stem);
    if (rank)
        *rank = '\0';
    return stem;
}

long run_files_rank(const char *path)
{
    autofree char *stem = stem_of(path);
    const char *rank = find_rank(stem);
    return rank ? strtol(rank + strlen("." RANK), NULL, 10) : 0;
}

json_t *run_files_read(const char *path)
{
    autobuf struct buf text = BUF_INIT(RUN_FILE_MAX);
    autojson json_t *record = NULL;
    if (fs_read_path(path, RUN_FILE_MAX, &text, NULL) < 0 ||
        json_parse(buf_str(&text), text.len, &record, NULL) < 0)
        return NULL;
    return json_get_str(record, "reitos_run", NULL) ? STEAL(record) : NULL;
}

static bool is_locked(const char *path, off_t byte)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = byte, .l_len = 1};
    struct proc_stat holder;
    autofd int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 || fcntl(fd, F_GETLK, &lock) < 0 || lock.l_type == F_UNLCK)
        return false;
    /* A large process that was killed keeps its locks until its memory has been freed. */
    return lock.l_pid <= 0 || !proc_stat(lock.l_pid, 0, &holder) || !holder.is_dying;
}

bool run_files_is_running(const char *path)
{
    return is_locked(path, LOCK_OF_SCRIPT);
}

bool run_files_is_being_stored(const char *path)
{
    return is_locked(path, LOCK_UNTIL_EXIT);
}

/* Returns an array of names, which need not be UTF-8. New reference. */
static json_t *list_matches(const char *folder, const char *stem, const char *pattern)
{
    json_t *names = json_array();
    DIR *dir = opendir(folder);
    if (!dir)
        return names;
    for (const struct dirent *entry; (entry = readdir(dir));)
        if (text_starts_with(entry->d_name, stem) &&
            !fnmatch(pattern, entry->d_name + strlen(stem), FNM_EXTMATCH))
            json_array_append_new(names, json_string_nocheck(entry->d_name));
    closedir(dir);
    return names;
}

bool run_files_has_attempt(const char *job)
{
    autojson json_t *names = list_matches(job, "attempt-", "*");
    json_foreach_item(item, names) {
        const char *name = json_string_value(item);
        autofree char *settings = xasprintf("%s/%s/job", job, name);
        autofree char *lock = xasprintf("%s/%s/running", job, name);
        if (access(settings, F_OK) < 0) /* testing its lock could keep it from taking that */
            continue;
        autofd int fd = open(lock, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
        if (fd >= 0 && flock(fd, LOCK_SH | LOCK_NB) < 0 && errno == EWOULDBLOCK)
            return true;
    }
    return false;
}

int run_files_remove_matches(const char *folder, const char *stem, const char *pattern,
                             struct err *e)
{
    autojson json_t *names = list_matches(folder, stem, pattern);
    struct fs_root root;
    if (!json_array_size(names))
        return 0;
    int rc = fs_root_open(folder, &root, e);
    if (rc < 0)
        return rc;
    for (size_t i = 0; i < json_array_size(names) && rc >= 0; i++)
        rc = fs_remove_tree(&root, json_string_value(json_array_get(names, i)), e);
    fs_root_close(&root);
    return rc;
}

/* Other commands may share the job's folder. */
static int remove_step(const char *job, const char *path, struct err *e)
{
    autofree char *step = run_files_step(path);
    int rc = run_files_remove_matches(job, basename(step), ".@(files|done|from|ranks*)", e);
    autojson json_t *unfinished = list_matches(job, "", "*" SUFFIX);
    if (rc < 0 || json_array_size(unfinished) || run_files_has_attempt(job))
        return rc;
    const char *records = "@(*.files|*.done|*.from|attempt-*|tasks-*.address|writes)";
    rc = run_files_remove_matches(job, "", records, e);
    rmdir(job); /* stays if it has anything else */
    return rc;
}

int run_files_remove(const char *path, struct err *e)
{
    assert(*path == '/');
    autofree char *folder = folder_of(path), *stem = stem_of(path), *job = run_files_job(path);
    autofree char *children = xasprintf("%s" SUFFIX ".d", stem);
    if (unlink(path) < 0 && errno != ENOENT)
        return err_errno(e, errno, "cannot remove %s", path);
    int rc = run_files_remove_matches(folder, basename(stem), ".undo" SUFFIX ".d", e);
    if (rc >= 0)
        rc = run_files_remove_matches(children, "ranks-", "!(*" SUFFIX ")", e);
    rmdir(children); /* stays if a command of the same name uses it */
    return rc >= 0 && job ? remove_step(job, path, e) : rc;
}
