#include "cli/proxy/interrupted_save.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/json.h"
#include "base/log.h"
#include "wire/nb.h"

#define FILE_MAX ((size_t)512 << 20)
#define COPIES_MAX 100

static bool is_json(const struct buf *text)
{
    autojson json_t *value = NULL;
    struct err cause = {0};
    return nb_parse_json(text->data, text->len, &value, &cause) >= 0;
}

/* Writes `text` to the first of PATH.invalid, PATH.invalid.2 and so on that does not exist. */
static int set_aside(const char *path, const struct buf *text, struct err *e)
{
    for (int number = 1; number <= COPIES_MAX; number++) {
        autofree char *copy =
            number == 1 ? xasprintf("%s.invalid", path) : xasprintf("%s.invalid.%d", path, number);
        struct stat existing;
        if (lstat(copy, &existing) == 0)
            continue;
        if (errno != ENOENT)
            return err_errno(e, errno, "%s", copy);
        return fs_write_path(copy, text->data, text->len, 0600, e);
    }
    return err_set(e, ERR_EXISTS, "%s already has %d invalid copies", path, COPIES_MAX);
}

static int check_unchanged(const char *path, const struct stat *before, struct err *e)
{
    struct stat now;
    if (stat(path, &now) < 0)
        return err_errno(e, errno, "%s", path);
    if (now.st_size != before->st_size || now.st_ctim.tv_sec != before->st_ctim.tv_sec ||
        now.st_ctim.tv_nsec != before->st_ctim.tv_nsec)
        return err_set(e, ERR_CONFLICT, "%s was saved meanwhile", path);
    return 0;
}

static int restore_backup(const char *path, const char *backup, struct err *e)
{
    autobuf struct buf present = BUF_INIT(FILE_MAX), previous = BUF_INIT(FILE_MAX);
    struct stat before;
    if (stat(path, &before) < 0)
        return err_errno(e, errno, "%s", path);
    if (fs_read_path(backup, FILE_MAX, &previous, e) < 0 ||
        fs_read_path(path, FILE_MAX, &present, e) < 0)
        return e->code;
    if (is_json(&present) || !is_json(&previous))
        return 0;
    if ((present.len && set_aside(path, &present, e) < 0) || check_unchanged(path, &before, e) < 0)
        return e->code;
    if (rename(backup, path) < 0)
        return err_errno(e, errno, "%s", backup);
    log_warn("the server ended during a save; restored the previous save", "notebook", path, NULL);
    return 0;
}

int interrupted_save_recover(const char *notebook, struct err *e)
{
    autofree char *path = realpath(notebook, NULL);
    if (!path)
        return errno == ENOENT ? 0 : err_errno(e, errno, "%s", notebook);
    const char *name = basename(path);
    autofree char *backup = xasprintf("%.*s.~%s", (int)(name - path), path, name);
    if (access(backup, F_OK) < 0)
        return errno == ENOENT ? 0 : err_errno(e, errno, "%s", backup);
    return restore_backup(path, backup, e);
}
