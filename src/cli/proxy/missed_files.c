#include "cli/proxy/missed_files.h"

#include <errno.h>
#include <stdbool.h>
#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "cli/proxy/launch.h"
#include "wire/nb.h"

#define FILE_MAX ((size_t)512 << 20)

static char *record_path(const char *data, const char *notebook)
{
    return xasprintf("%s/run/missed-%016llx.json", data, launch_hash(notebook));
}

/* VS Code's requests do not carry the cell IDs of the file. */
static json_t *find_cell(const json_t *notebook, const json_t *missed)
{
    const char *source = json_get_str(missed, "source", "");
    json_t *found = NULL;
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (json_equal(json_object_get(cell, "id"), json_object_get(missed, "id")) &&
            json_object_get(cell, "outputs"))
            return cell;
    }
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        autofree char *text = nb_source(cell);
        if (strcmp(json_get_str(cell, "cell_type", ""), "code") != 0 || strcmp(text, source) != 0)
            continue;
        if (found)
            return NULL;
        found = cell;
    }
    return found;
}

static bool set_outputs(json_t *notebook, const json_t *cells)
{
    bool changed = false;
    json_foreach_item(missed, cells) {
        json_t *cell = find_cell(notebook, missed);
        if (!cell)
            continue;
        json_object_set(cell, "outputs", json_object_get(missed, "outputs"));
        json_object_set(cell, "execution_count", json_object_get(missed, "execution_count"));
        changed = true;
    }
    return changed;
}

/* Keeps the modification time, because VS Code refuses to save a restored backup over a newer
 * file. */
static int replace(const struct fs_root *folder, const char *name, const struct stat *before,
                   const struct buf *text, struct err *e)
{
    struct fs_writer *writer = NULL;
    struct stat now = {0};
    const struct timespec times[] = {before->st_atim, before->st_mtim};
    int rc = fs_writer_open(folder, name, before->st_mode & 0777, &writer, e);
    if (rc >= 0)
        rc = fs_writer_write(writer, text->data, text->len, e);
    if (rc >= 0 && (futimens(fs_writer_fd(writer), times) < 0 || fsync(fs_writer_fd(writer)) < 0))
        rc = err_errno(e, errno, "%s", name);
    if (rc >= 0)
        rc = fs_stat(folder, name, &now, e);
    if (rc >= 0 && (now.st_ctim.tv_sec != before->st_ctim.tv_sec ||
                    now.st_ctim.tv_nsec != before->st_ctim.tv_nsec))
        rc = err_set(e, ERR_CONFLICT, "%s was saved meanwhile", name);
    if (rc >= 0)
        return fs_writer_commit(writer, e);
    fs_writer_abort(writer);
    return rc;
}

int missed_files_write_notebook(const char *link, const json_t *cells, struct err *e)
{
    const char *suffix = strrchr(link, '.');
    if (!suffix || strcmp(suffix, ".ipynb") != 0) /* an interactive window has a script */
        return 0;
    autofree char *path = realpath(link, NULL);
    autobuf struct buf old = BUF_INIT(FILE_MAX), text = BUF_INIT(FILE_MAX);
    autojson json_t *notebook = NULL;
    struct stat before;
    if (!path || stat(path, &before) < 0)
        return err_errno(e, errno, "%s", link);
    if (fs_read_path(path, FILE_MAX, &old, e) < 0 || nb_parse(old.data, old.len, &notebook, e) < 0)
        return e->code;
    if (!set_outputs(notebook, cells))
        return 0;
    if (nb_write(notebook, &text) < 0)
        return err_set(e, ERR_TOO_LARGE, "%s would exceed 512 MiB", path);
    autofree char *parent = xstrndup(path, (size_t)(basename(path) - path));
    struct fs_root folder;
    if (fs_root_open(parent, &folder, e) < 0)
        return e->code;
    int rc = replace(&folder, basename(path), &before, &text, e);
    fs_root_close(&folder);
    return rc;
}

int missed_files_write(const char *data, const char *notebook, const json_t *cells, struct err *e)
{
    autofree char *path = record_path(data, notebook), *text = json_text(cells);
    int rc = fs_write_path(path, text, strlen(text), 0600, e);
    return rc < 0 ? rc : missed_files_write_notebook(notebook, cells, e);
}

int missed_files_read(const char *data, const char *notebook, json_t **ret, struct err *e)
{
    autofree char *path = record_path(data, notebook);
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    if (fs_read_path(path, FILE_MAX, &text, e) < 0)
        return e->code;
    return nb_parse_json(text.data, text.len, ret, e);
}

void missed_files_remove(const char *data, const char *notebook)
{
    autofree char *path = record_path(data, notebook);
    if (unlink(path) < 0 && errno != ENOENT)
        log_warn("cannot remove a file", "path", path, "reason", strerror(errno), NULL);
}
