#include "gate/claims.h"

#include <dlfcn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "gate/hooks.h"
#include "gate/visible.h"

/* Constant after claims_init(). */
static uint64_t claim_by_ordinal[GATE_DEVICES_MAX];
static unsigned visible_count;

bool claims_are_used(void)
{
    const char *tenant = getenv(GATE_ENV_TENANT);
    return tenant && !strncmp(tenant, GATE_RUN_PREFIX, strlen(GATE_RUN_PREFIX));
}

static uint64_t find_in_list(const unsigned char *uuid, const char *listed)
{
    for (unsigned position = 0; *listed && position < GATE_DEVICES_MAX; position++) {
        char text[GATE_UUID_MAX] = "";
        unsigned char entry[VISIBLE_UUID_BYTES] = {0};
        size_t length = strcspn(listed, ",");
        memcpy(text, listed, MIN(length, sizeof text - 1));
        visible_parse_uuid(text, entry);
        if (!memcmp(entry, uuid, sizeof entry))
            return 1ULL << position;
        listed += length + (listed[length] == ',');
    }
    return 0;
}

bool claims_lists_all_gpus(const char *listed)
{
    char all[GATE_TEXT_MAX];
    unsigned count;
    void *nvml = dlopen("libnvidia-ml.so.1", RTLD_LAZY);
    int (*init)(void) = nvml ? libc_dlsym()(nvml, "nvmlInit_v2") : NULL;
    if (!init || init())
        return false;
    int (*get_count)(unsigned *) = libc_dlsym()(nvml, "nvmlDeviceGetCount_v2");
    return get_count && !get_count(&count) && count == visible_map(NULL, listed, all);
}

unsigned claims_init(const char *listed)
{
    static _Atomic(void *) cache[2];
    int (*get_count)(int *) = hooks_unhooked(&cache[0], "cuDeviceGetCount");
    int (*get_uuid)(void *, int) = hooks_unhooked(&cache[1], "cuDeviceGetUuid_v2");
    int count = 0;
    if (!get_count || !get_uuid || get_count(&count) || count > GATE_DEVICES_MAX)
        return 0;
    for (int ordinal = 0; ordinal < count; ordinal++) {
        unsigned char uuid[VISIBLE_UUID_BYTES];
        if (get_uuid(uuid, ordinal) == 0)
            claim_by_ordinal[ordinal] = find_in_list(uuid, listed);
    }
    visible_count = (unsigned)count;
    return visible_count;
}

static uint64_t claim_first(unsigned long count)
{
    uint64_t claims = 0;
    for (unsigned ordinal = 0; ordinal < MIN(count, visible_count); ordinal++)
        claims |= claim_by_ordinal[ordinal];
    return claims;
}

/* Ranks claim their GPUs together, or two jobs could each get one and wait for the other. */
static uint64_t claim_with_other_ranks(unsigned ordinal)
{
    const char *size = getenv("LOCAL_WORLD_SIZE");
    unsigned long ranks = size ? strtoul(size, NULL, 10) : 0;
    return ordinal < ranks ? claim_first(ranks) : claim_by_ordinal[ordinal];
}

uint64_t claims_for_call(enum call_class kind, void *const *args, uint64_t present)
{
    unsigned ordinal = (unsigned)(uintptr_t)args[1];
    if (kind == CALL_RETAIN && ordinal < visible_count)
        return present | claim_with_other_ranks(ordinal);
    /* Each version of cuCtxCreate has the device in another argument. */
    if (kind == CALL_NEW_CONTEXT || !present)
        return claim_first(visible_count);
    return present;
}
