#include "mirror/reached.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "mirror/replica.h"

#define LIST_BYTES_MAX ((size_t)64 << 10) /* the oldest locations are cut off */

static char *list_path(const char *data)
{
    return xasprintf("%s/mirror.reached", data);
}

static char *line_of(const char *mirror)
{
    size_t len = strlen(mirror);
    while (len > 1 && mirror[len - 1] == '/')
        len--;
    return xasprintf("%.*s\n", (int)len, mirror);
}

static char *read_list(const char *data)
{
    autofree char *path = list_path(data);
    autobuf struct buf text = BUF_INIT(LIST_BYTES_MAX);
    if (fs_read_path(path, LIST_BYTES_MAX, &text, NULL) >= 0)
        return xstrdup(buf_str(&text));
    autofree char *remembered = replica_exists(data) ? data_folder_mirror(data) : NULL;
    return remembered ? line_of(remembered) : xstrdup("");
}

int reached_create(const char *data, struct err *e)
{
    autofree char *path = list_path(data);
    if (access(path, F_OK) == 0)
        return 0;
    autofree char *list = read_list(data);
    return fs_write_path(path, list, strlen(list), 0600, e);
}

int reached_add(const char *data, const char *mirror, struct err *e)
{
    if (reached_includes(data, mirror))
        return 0;
    autofree char *path = list_path(data), *line = line_of(mirror), *earlier = read_list(data);
    autofree char *list = xasprintf("%s%s", line, earlier);
    return fs_write_path(path, list, strnlen(list, LIST_BYTES_MAX - 1), 0600, e);
}

bool reached_includes(const char *data, const char *mirror)
{
    autofree char *list = read_list(data), *line = line_of(mirror);
    autofree char *later_line = xasprintf("\n%s", line);
    return text_starts_with(list, line) || strstr(list, later_line);
}
