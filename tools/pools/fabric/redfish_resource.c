#include "pools/fabric/redfish_resource.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "pools/fabric/table.h"

const char *redfish_local_path(const char *origin, const char *uri)
{
    const char *authority = strstr(origin, "//");
    if (!uri)
        return NULL;
    if (text_starts_with(uri, origin))
        uri += strlen(origin);
    else if (authority && text_starts_with(uri, authority))
        uri += strlen(authority);
    for (const char *c = uri; *c; c++)
        if (*c <= ' ' || *c > '~')
            return NULL;
    return uri[0] == '/' && uri[1] != '/' ? uri : NULL;
}

char *redfish_resolve(const char *origin, const char *base, const char *location)
{
    const char *folder = redfish_local_path(origin, base);
    bool is_relative = *location != '/' && location[strcspn(location, ":/?")] != ':';
    if (!is_relative || !folder)
        return xstrdup(redfish_local_path(origin, location));
    size_t length = strcspn(folder, "?");
    while (*location != '?' && folder[length - 1] != '/')
        length--;
    autofree char *joined = xasprintf("%.*s%s", (int)length, folder, location);
    return xstrdup(redfish_local_path(origin, joined));
}

const char *redfish_id(const json_t *resource)
{
    return json_get_str(resource, "@odata.id", "");
}

const json_t *redfish_links(const json_t *resource, const char *name)
{
    return json_object_get(json_object_get(resource, "Links"), name);
}

/* Services differ in whether their URIs end with a slash. */
static size_t path_length(const char *uri)
{
    size_t length = strlen(uri);
    return length > 1 && uri[length - 1] == '/' ? length - 1 : length;
}

bool redfish_has_link(const json_t *links, const char *uri)
{
    size_t length = path_length(uri);
    for (size_t i = 0; length && i < json_array_size(links); i++) {
        const char *link = redfish_id(json_array_get(links, i));
        if (path_length(link) == length && !memcmp(link, uri, length))
            return true;
    }
    return false;
}

void redfish_add_links(json_t *links, const json_t *more)
{
    json_foreach_item(item, more) {
        const char *uri = redfish_id(item);
        if (*uri && json_array_size(links) < FABRIC_BLOCKS_MAX && !redfish_has_link(links, uri))
            json_array_append(links, item);
    }
}

const char *redfish_error_text(const json_t *reply)
{
    const json_t *error = json_object_get(reply, "error");
    const json_t *details = error ? json_object_get(error, "@Message.ExtendedInfo")
                                  : json_object_get(reply, "Messages");
    return json_get_str(json_array_get(details, 0), "Message", json_get_str(error, "message", ""));
}

static bool field_is(const json_t *object, const char *key, const char *alternatives)
{
    const char *value = json_get_str(object, key, "");
    return *value && text_is_one_of(value, strlen(value), alternatives);
}

bool redfish_task_failed(const json_t *task)
{
    return field_is(task, "TaskState", "Exception|Killed|Cancelled");
}

bool redfish_system_matches(const json_t *system, const char *name)
{
    return !strcmp(json_get_str(system, "Id", ""), name) ||
           !strcasecmp(json_get_str(system, "UUID", ""), name) ||
           fabric_host_matches(json_get_str(system, "HostName", ""), name);
}

static bool is_healthy(const json_t *resource)
{
    const json_t *status = json_object_get(resource, "Status");
    return !field_is(status, "Health", "Critical") &&
           !field_is(status, "HealthRollup", "Critical") &&
           !field_is(status, "State",
                     "Disabled|Absent|UnavailableOffline|Updating|InTest|Quiesced");
}

enum block_state redfish_block_state(const json_t *block, const json_t *system)
{
    const json_t *status = json_object_get(block, "CompositionStatus");
    const json_t *systems = redfish_links(block, "ComputerSystems");
    bool is_composed = field_is(status, "CompositionState", "Composed|ComposedAndAvailable");
    if (!json_get_str(status, "CompositionState", NULL))
        return BLOCK_UNKNOWN;
    if (field_is(status, "CompositionState", "Composing"))
        return BLOCK_CHANGING;
    if (redfish_has_link(systems, redfish_id(system)) ||
        redfish_has_link(redfish_links(system, "ResourceBlocks"), redfish_id(block)))
        return is_composed ? BLOCK_ATTACHED : BLOCK_PARTIAL;
    bool is_assigned = json_get_bool(status, "Reserved", 0) || *json_get_str(block, "Client", "") ||
                       field_is(block, "Pool", "Active");
    if (is_composed || json_array_size(systems) || is_assigned)
        return BLOCK_ELSEWHERE;
    return field_is(status, "CompositionState", "Unused") && is_healthy(block) ? BLOCK_FREE
                                                                               : BLOCK_UNAVAILABLE;
}

static void copy_last_segment(char out[FABRIC_TEXT_SIZE], const char *uri)
{
    size_t end = path_length(uri), start = end;
    while (start && uri[start - 1] != '/')
        start--;
    pool_copy_text(out, end - start < FABRIC_TEXT_SIZE ? end - start + 1 : FABRIC_TEXT_SIZE,
                   uri + start);
}

static void read_identity(const json_t *device, struct block *b)
{
    const char *uuid = json_get_str(device, "UUID", "");
    bool is_placeholder = !uuid[strspn(uuid, "0-")] || !uuid[strspn(uuid, "fF-")];
    if (b->kind == BLOCK_NVME) {
        fabric_copy_serial(b, json_get_str(device, "SerialNumber", ""));
    } else if (!is_placeholder && strlen(uuid) == 36 &&
               strspn(uuid, "0123456789abcdefABCDEF-") == 36) {
        snprintf(b->identity, sizeof b->identity, "GPU-%s", uuid);
        for (char *c = b->identity + strlen("GPU-"); *c; c++)
            *c = (char)tolower(*c);
    }
}

static void read_zone(const json_t *zones, const json_t *host_zones, struct block *b)
{
    b->reachable = !json_array_size(zones) || !json_array_size(host_zones);
    copy_last_segment(b->zone, redfish_id(json_array_get(zones, 0)));
    for (size_t i = 0; !b->reachable && i < json_array_size(zones); i++) {
        const char *zone = redfish_id(json_array_get(zones, i));
        b->reachable = redfish_has_link(host_zones, zone);
        if (b->reachable)
            copy_last_segment(b->zone, zone);
    }
}

bool redfish_read_block(const json_t *block, const json_t *device, const json_t *system,
                        const json_t *host_zones, struct block *ret)
{
    bool is_gpu = field_is(device, "ProcessorType", "GPU");
    const char *uri = redfish_local_path("", redfish_id(block));
    struct block b = {.kind = is_gpu ? BLOCK_GPU : BLOCK_NVME,
                      .state = redfish_block_state(block, system)};
    if (!uri || strlen(uri) >= sizeof b.uri || !(is_gpu || field_is(device, "Protocol", "NVMe")))
        return false;
    if (b.state == BLOCK_FREE && !is_healthy(device))
        b.state = BLOCK_UNAVAILABLE;
    memcpy(b.uri, uri, path_length(uri));
    pool_copy_text(b.model, sizeof b.model, json_get_str(device, "Model", ""));
    copy_last_segment(b.pcie_switch,
                      redfish_id(json_array_get(redfish_links(block, "Chassis"), 0)));
    read_identity(device, &b);
    read_zone(redfish_links(block, "Zones"), host_zones, &b);
    *ret = b;
    return true;
}
