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

static bool is_json(const struct buf *text)
{
    autojson json_t *value = NULL;
    struct err cause = {0};
    return nb_parse_json(text->data, text->len, &value, &cause) >= 0;
}

static int restore_backup(const char *path, const char *backup, struct err *e)
{
    autobuf struct buf present = BUF_INIT(FILE_MAX), previous = BUF_INIT(FILE_MAX);
    if (fs_read_path(backup, FILE_MAX, &previous, e) < 0 ||
        fs_read_path(path, FILE_MAX, &present, e) < 0)
        return e->code;
    if (is_json(&present) || !is_json(&previous))
        return 0;
    autofree char *invalid = xasprintf("%s.invalid", path);
    if (present.len && fs_write_path(invalid, present.data, present.len, 0600, e) < 0)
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
