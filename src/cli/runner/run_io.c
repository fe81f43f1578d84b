#include "cli/runner/run_io.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/files/fs.h"
#include "wire/nb.h"

/* A pipe's size is unknown until it has been buffered, so its limit must fit in little memory. */
#define PIPE_BYTES_MAX ((size_t)256 << 20)

static int is_standard_stream(const char *path)
{
    return conf_word("-|/dev/stdin|/dev/stdout", path);
}

int run_io_is_stream(const char *path)
{
    struct stat st;
    return is_standard_stream(path) ||
           (stat(path, &st) == 0 && (S_ISFIFO(st.st_mode) || S_ISCHR(st.st_mode)));
}

static int open_path(const char *path, int access)
{
    if (is_standard_stream(path))
        return fcntl(access == O_RDONLY ? STDIN_FILENO : STDOUT_FILENO, F_DUPFD_CLOEXEC, 0);
    return open(path, access | O_NOCTTY | O_CLOEXEC);
}

static const char *describe_input(const char *path)
{
    return strcmp(path, "-") ? path : "standard input";
}

int run_io_read(const char *path, size_t max, struct buf *out, struct err *e)
{
    const char *name = describe_input(path);
    struct err why = {0};
    struct stat st;
    autofd int fd = open_path(path, O_RDONLY);
    if (fd < 0 || fstat(fd, &st) < 0)
        return err_set(e, ERR_INVALID, "%s: %s", name,
                       strstr(path, "://") ? "URLs are not supported; use - and a pipe"
                                           : strerror(errno));
    if (!S_ISREG(st.st_mode) && max > PIPE_BYTES_MAX)
        max = PIPE_BYTES_MAX;
    if (fs_read_fd(fd, max, out, &why) < 0)
        return err_set(e, ERR_INVALID, "%s: %s", name, why.msg);
    return 0;
}

int run_io_read_notebook(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    autojson json_t *notebook = NULL;
    struct err why = {0};
    int rc = run_io_read(path, JSON_TEXT_MAX, &text, e);
    if (rc < 0)
        return rc;
    if (nb_parse(buf_str(&text), text.len, &notebook, &why) < 0 ||
        nb_check_structure(notebook, &why) < 0)
        return err_set(e, ERR_INVALID, "%s: %s", describe_input(path), why.msg);
    *ret = STEAL(notebook);
    return 0;
}

int run_io_write_notebook(const char *path, const json_t *notebook, size_t *ret_bytes,
                          struct err *e)
{
    autobuf struct buf text = BUF_INIT(JSON_TEXT_MAX);
    int rc = nb_write(notebook, &text);
    if (rc < 0)
        return err_set(e, rc, "cannot write %s: %s; reduce the output of the cells", path,
                       rc == ERR_TOO_LARGE ? "the notebook is larger than 1 GiB" : err_text(rc));
    *ret_bytes = text.len;
    if (!run_io_is_stream(path))
        return fs_write_path(path, buf_str(&text), text.len, 0, e);
    autofd int fd = open_path(path, O_WRONLY);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    return fs_write_all(fd, buf_str(&text), text.len, e);
}
