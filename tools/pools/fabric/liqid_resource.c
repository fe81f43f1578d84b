#include "pools/fabric/liqid_resource.h"

#include <stdio.h>
#include <string.h>

#include "base/formats/number.h"
#include "base/formats/text.h"
#include "pools/fabric/table.h"

#define NO_ID (-1)
/* Liqid does not publish the values of device_state, so any other value counts as healthy. */
#define FAULTY_STATES "failed|failure|fault|faulted|error|critical|offline|disabled"

static bool field_is(const json_t *object, const char *key, const char *alternatives)
{
    const char *value = json_get_str(object, key, "");
    return *value && text_is_one_of(value, strlen(value), alternatives);
}

/* IDs are numbers in some resources and text in others, where "n/a" means none. */
static int64_t read_id(const json_t *object, const char *key)
{
    const char *text = json_get_str(object, key, NULL);
    int64_t id = json_get_int(object, key, NO_ID);
    return text && number_decimal(text, strlen(text), 1, INT32_MAX, &id) < 0 ? NO_ID : id;
}

int64_t liqid_group_id(const json_t *group)
{
    return read_id(group, "grp_id");
}

static bool has_same_id(const json_t *a, const json_t *b, const char *key)
{
    return read_id(a, key) != NO_ID && read_id(a, key) == read_id(b, key);
}

json_t *liqid_data(const json_t *reply)
{
    json_t *data = json_object_get(json_object_get(reply, "response"), "data");
    return json_is_array(data) ? data : NULL;
}

const char *liqid_refusal(const json_t *reply)
{
    const json_t *response = json_object_get(reply, "response");
    const json_t *error = json_array_get(json_object_get(response, "errors"), 0);
    if (!error && !json_get_int(response, "code", 0))
        return NULL;
    return json_get_str(error, "message", "no reason given");
}

json_t *liqid_find_device(const json_t *rows, const char *name)
{
    for (size_t i = 0; *name && i < json_array_size(rows); i++)
        if (!strcmp(json_get_str(json_array_get(rows, i), "name", ""), name))
            return json_array_get(rows, i);
    return NULL;
}

json_t *liqid_find_group(const json_t *groups, const json_t *machine)
{
    json_foreach_item(group, groups)
        if (has_same_id(group, machine, "grp_id"))
            return group;
    return NULL;
}

bool liqid_machine_matches(const json_t *machine, const char *name)
{
    return fabric_host_matches(json_get_str(machine, "mach_name", ""), name);
}

enum block_state liqid_device_state(const json_t *predevice, const json_t *machine)
{
    if (has_same_id(predevice, machine, "mach_id"))
        return BLOCK_ATTACHED;
    return read_id(predevice, "mach_id") == NO_ID ? BLOCK_FREE : BLOCK_ELSEWHERE;
}

size_t liqid_count_gpus(const json_t *predevices, const json_t *machine)
{
    size_t count = 0;
    json_foreach_item(row, predevices)
        count += field_is(row, "dev_type", "gpu") && has_same_id(row, machine, "mach_id");
    return count;
}

bool liqid_read_block(const json_t *status, const json_t *info, const json_t *predevice,
                      const json_t *machine, struct block *ret)
{
    bool is_gpu =
        field_is(status, "type", "GpuDeviceStatus") || field_is(status, "device_type", "gpu");
    bool is_drive =
        field_is(status, "type", "SsdDeviceStatus") || field_is(status, "device_type", "ssd");
    const char *name = json_get_str(status, "name", "");
    struct block b = {.kind = is_gpu ? BLOCK_GPU : BLOCK_NVME,
                      .state = liqid_device_state(predevice, machine),
                      .reachable = has_same_id(predevice, machine, "grp_id")};
    if (!(is_gpu || is_drive) || !pool_name_valid(name))
        return false;
    if (b.state == BLOCK_FREE && field_is(status, "device_state", FAULTY_STATES))
        b.state = BLOCK_UNAVAILABLE;
    snprintf(b.uri, sizeof b.uri, "/%s/%s", is_gpu ? "gpu" : "storage", name);
    pool_copy_text(b.model, sizeof b.model, json_get_str(info, "model", ""));
    pool_copy_text(b.zone, sizeof b.zone, json_get_str(predevice, "gname", ""));
    pool_copy_text(b.pcie_switch, sizeof b.pcie_switch, json_get_str(status, "swit_gid", ""));
    if (!is_gpu && !field_is(info, "serial_num", "n/a"))
        fabric_copy_serial(&b, json_get_str(info, "serial_num", ""));
    *ret = b;
    return true;
}
