#include "shim/suspended.h"

#include "base/alloc.h"

struct jmsg *suspended_request(const struct jmsg *cell, json_t *ticket)
{
    autojson json_t *metadata = NULL, *content = NULL;
    if (json_get_int(ticket, "job", 0) < 1 && json_get_int(ticket, "preemptions", 0) < 1)
        return NULL;
    if (jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0 ||
        jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0 ||
        json_object_set(metadata, SUSPENDED_TICKET, ticket) < 0)
        return NULL;
    json_object_del(metadata, AUTOMATIC_TICKET);
    json_t *code = json_object_get(ticket, "code");
    if (json_is_string(code) && json_object_set(content, "code", code) < 0)
        return NULL;
    return jmsg_with(cell, metadata, content);
}

struct jmsg *suspended_automatic_request(const struct jmsg *cell, json_t *ticket)
{
    autojson json_t *metadata = NULL;
    if (jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0 ||
        json_object_set(metadata, AUTOMATIC_TICKET, ticket) < 0)
        return NULL;
    json_object_del(metadata, SUSPENDED_TICKET);
    return jmsg_with(cell, metadata, NULL);
}

json_t *suspended_ticket(const struct jmsg *cell)
{
    autojson json_t *metadata = NULL;
    if (!cell || jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0)
        return NULL;
    return json_incref(json_object_get(metadata, SUSPENDED_TICKET));
}

bool suspended_is_preempted(const struct jmsg *cell)
{
    autojson json_t *ticket = suspended_ticket(cell);
    return json_get_int(ticket, "preemptions", 0) > 0;
}

bool suspended_is_any(const struct jmsg *cell)
{
    return suspended_job(cell) || suspended_is_preempted(cell);
}

int64_t suspended_job(const struct jmsg *cell)
{
    autojson json_t *ticket = suspended_ticket(cell);
    return json_get_int(ticket, "job", 0);
}

int64_t suspended_memory_mib(const struct jmsg *cell)
{
    autojson json_t *ticket = suspended_ticket(cell);
    return json_get_int(ticket, "memory_mib", 0);
}

char *suspended_offer(const struct jmsg *cell)
{
    autojson json_t *ticket = suspended_ticket(cell);
    return xstrdup(json_get_str(ticket, "offer", NULL));
}
