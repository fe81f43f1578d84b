#include "history/budget_warnings.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/sys.h"

#define FILE_MAX 65536

static char *path_in(const char *data)
{
    return xasprintf("%s/budget-warnings.json", data);
}

json_t *budget_warnings_load(const char *data)
{
    autofree char *path = path_in(data);
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    autojson json_t *warnings = NULL;
    struct err e = {0};
    int rc = fs_read_path(path, FILE_MAX, &text, &e);
    if (rc >= 0)
        rc = json_parse(buf_str(&text), text.len, &warnings, &e);
    if (rc < 0 && rc != ERR_NOT_FOUND)
        log_warn("ignoring earlier warnings of the space budget", "reason", e.msg, NULL);
    return json_is_object(warnings) ? STEAL(warnings) : json_object();
}

static void save(const json_t *warnings, const char *data)
{
    autofree char *path = path_in(data), *text = json_text(warnings);
    struct err e = {0};
    if (fs_write_path(path, text, strlen(text), 0600, &e) >= 0)
        return;
    log_warn("cannot record the warnings of the space budget", "reason", e.msg, NULL);
    unlink(path); /* a withdrawn warning must not return after a restart */
}

void budget_warnings_add(json_t *warnings, const char *data, json_t *at_risk)
{
    size_t before = json_object_size(warnings);
    const char *lineage;
    json_t *value;
    json_object_foreach(at_risk, lineage, value)
    {
        if (!json_object_get(warnings, lineage))
            json_set_int(warnings, lineage, sys.wall_us());
    }
    if (json_object_size(warnings) != before)
        save(warnings, data);
}

void budget_warnings_restrict(json_t *warnings, const char *data, const json_t *at_risk)
{
    size_t before = json_object_size(warnings);
    const char *lineage;
    json_t *value;
    void *next;
    json_object_foreach_safe(warnings, next, lineage, value)
    {
        if (!json_object_get(at_risk, lineage) || !json_is_integer(value))
            json_object_del(warnings, lineage);
    }
    if (json_object_size(warnings) != before)
        save(warnings, data);
}
