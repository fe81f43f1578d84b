#include "gate/nvml_memory.h"

#include <string.h>

#include "gate/client.h"
#include "gate/hooks.h"
#include "gate/meter.h"

struct memory_v1 {
    size_t total, free, used;
};
struct memory_v2 {
    unsigned version;
    size_t total, reserved, free, used;
};

static _Atomic(int (*)(void *, char *, unsigned)) get_uuid;
static _Atomic(int (*)(void *, struct memory_v1 *)) get_v1;
static _Atomic(int (*)(void *, struct memory_v2 *)) get_v2;

static bool is_limited(void *device)
{
    char leased[GATE_TEXT_MAX], uuid[GATE_UUID_MAX];
    const char *setting;
    return (client_page->limit || client_page->room) && client_devices(&setting, leased) &&
           get_uuid(device, uuid, sizeof uuid) == 0 && strstr(leased, uuid);
}

static int limit_v1(void *device, struct memory_v1 *memory)
{
    int result = get_v1(device, memory);
    if (!result && is_limited(device)) {
        meter_adjust_free(&memory->free, &memory->total);
        memory->used = memory->total - memory->free;
    }
    return result;
}

static int limit_v2(void *device, struct memory_v2 *memory)
{
    int result = get_v2(device, memory);
    if (!result && is_limited(device)) {
        meter_adjust_free(&memory->free, &memory->total);
        memory->used = memory->total - memory->free;
        memory->reserved = 0;
    }
    return result;
}

void *nvml_memory_wrap(void *library, const char *name, void *real)
{
    bool is_v1 = !strcmp(name, "nvmlDeviceGetMemoryInfo");
    if (!is_v1 && strcmp(name, "nvmlDeviceGetMemoryInfo_v2") != 0)
        return real;
    void *uuid = libc_dlsym()(library, "nvmlDeviceGetUUID");
    if (!uuid)
        return real;
    get_uuid = uuid;
    if (is_v1) {
        get_v1 = real;
        return (void *)limit_v1;
    }
    get_v2 = real;
    return (void *)limit_v2;
}
