#include "cli/runner/resume_log.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "cli/runner/nbresume.h"
#include "wire/nb.h"

static char *make_log_path(const char *out)
{
    const char *slash = strrchr(out, '/'), *name = slash ? slash + 1 : out;
    return xasprintf("%.*s.%s.resume", (int)(name - out), out, name);
}

int resume_log_append(const char *out, size_t done, json_t *cell, struct err *e)
{
    autofree char *path = make_log_path(out);
    autojson json_t *record = json_pack("{s:I,s:O}", "done", (json_int_t)done, "cell", cell);
    autobuf struct buf line = BUF_INIT(JSON_TEXT_MAX);
    if (json_write(record, &line) < 0 || buf_puts(&line, "\n") < 0)
        return err_set(e, ERR_TOO_LARGE, "%s: the cell's output is too large", path);
    autofd int fd =
        open(path, O_WRONLY | O_APPEND | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    int rc = fs_write_all(fd, line.data, line.len, e);
    return rc == 0 && fdatasync(fd) < 0 ? err_errno(e, errno, "%s", path) : rc;
}

static int apply_record(const char *line, size_t len, int64_t number, json_t *cell)
{
    autojson json_t *record = NULL;
    if (json_parse(line, len, &record, NULL) < 0 || json_get_int(record, "done", 0) != number)
        return 0;
    json_t *logged = json_object_get(record, "cell");
    autofree char *expected = nb_source(cell), *actual = nb_source(logged);
    return !strcmp(expected, actual) && json_object_update(cell, logged) == 0;
}

int resume_log_replay(const char *out, json_t *notebook, struct err *e)
{
    autofree char *path = make_log_path(out);
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    const json_t *progress = json_object_get(json_object_get(notebook, "metadata"), "reitos");
    int64_t done = json_get_int(progress, "done", -1), number = 0;
    if (done < 0 || access(path, F_OK) < 0)
        return 0;
    int rc = fs_read_path(path, JSON_TEXT_MAX, &text, e);
    if (rc < 0)
        return rc;
    const char *line = buf_str(&text);
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (!nbresume_cell(cell, NULL) || ++number <= done)
            continue;
        const char *end = strchr(line, '\n');
        if (!end || !apply_record(line, (size_t)(end - line), number, cell))
            break;
        nbresume_mark(notebook, (size_t)number);
        line = end + 1;
    }
    return 0;
}

void resume_log_remove(const char *out)
{
    autofree char *path = make_log_path(out);
    IGNORE_RESULT(unlink(path)); /* usually absent; replay rejects records that do not match */
}
