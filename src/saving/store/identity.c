#include "store/identity.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/json.h"
#include "store/store_int.h"

#define PATH "%s/identity"
#define TEXT_MAX 4096

const char *identity_store_path(const struct store *s)
{
    return s->path;
}

int identity_read(const char *store, struct identity *ret, struct err *e)
{
    autofree char *path = xasprintf(PATH, store);
    autobuf struct buf text = BUF_INIT(TEXT_MAX);
    autojson json_t *value = NULL;
    int rc = fs_read_path(path, TEXT_MAX, &text, e);
    if (rc < 0 && rc != ERR_NOT_FOUND && rc != ERR_TOO_LARGE)
        return rc;
    *ret = (struct identity){0};
    if (rc < 0 || json_parse(buf_str(&text), text.len, &value, NULL) < 0)
        return 0;
    const char *id = json_get_str(value, "id", "");
    if (!id[strspn(id, "0123456789abcdef-")])
        snprintf(ret->id, sizeof ret->id, "%s", id);
    ret->revision = (uint64_t)json_get_int(value, "revision", 0);
    ret->mismatched = json_get_bool(value, "mismatched", 0);
    return 0;
}

/* The length does not depend on the revision, so that an update changes no file metadata. */
static char *format_text(const struct identity *id)
{
    return xasprintf("{\"id\":\"%s\",\"revision\":%20llu,\"mismatched\":%s}\n", id->id,
                     (unsigned long long)id->revision, id->mismatched ? "true" : "false");
}

int identity_write(const char *store, const struct identity *id, struct err *e)
{
    autofree char *path = xasprintf(PATH, store), *text = format_text(id);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

int identity_update(const char *store, const struct identity *id, struct err *e)
{
    autofree char *path = xasprintf(PATH, store), *text = format_text(id);
    autofd int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    return fd < 0 ? err_errno(e, errno, "%s", path) : fs_write_all(fd, text, strlen(text), e);
}
