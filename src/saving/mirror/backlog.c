#include "mirror/backlog.h"

#include <inttypes.h>
#include <string.h>

#include "base/alloc.h"

int64_t backlog_run_time(const json_t *records, const char *lineage)
{
    autofree char *key = xasprintf("lineage/%s", lineage);
    autojson json_t *value = mrecord_parse(json_object_get(records, key));
    return json_get_int(json_object_get(value, "last_run"), "time", 0);
}

static char *name_of(const char *lineage, int64_t time_us)
{
    return xasprintf("%" PRId64 "-%s" MARK_SUFFIX, time_us, lineage);
}

static void remove_mark(struct storage *s, const char *lineage, int64_t time_us)
{
    autofree char *name = name_of(lineage, time_us);
    IGNORE_RESULT(s->ops->remove(s, name, NULL)); /* the next listing shows it again */
}

static void keep_later(struct storage *s, json_t *marks, const char *lineage, int64_t time_us)
{
    int64_t known = json_get_int(marks, lineage, 0);
    if (time_us < known)
        remove_mark(s, lineage, time_us);
    if (time_us <= known)
        return;
    if (known)
        remove_mark(s, lineage, known);
    json_set_int(marks, lineage, time_us);
}

void backlog_read(struct storage *s, const struct listing *l, json_t *marks)
{
    json_object_clear(marks);
    json_foreach_item(name, l->marks) {
        char *dash;
        int64_t time_us = strtoll(json_string_value(name), &dash, 10);
        if (time_us <= 0 || *dash != '-')
            continue;
        autofree char *lineage = xstrndup(dash + 1, strlen(dash + 1) - strlen(MARK_SUFFIX));
        keep_later(s, marks, lineage, time_us);
    }
}

void backlog_mark(struct storage *s, json_t *marks, const char *lineage, int64_t time_us)
{
    int64_t known = json_get_int(marks, lineage, 0);
    if (time_us <= known || strchr(lineage, '/'))
        return;
    autofree char *name = name_of(lineage, time_us);
    if (s->ops->create_mark(s, name) == 0 || !known)
        keep_later(s, marks, lineage, time_us);
}

void backlog_clear(struct storage *s, json_t *marks, const char *lineage)
{
    remove_mark(s, lineage, json_get_int(marks, lineage, 0));
    json_object_del(marks, lineage);
}
