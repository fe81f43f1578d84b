#include "lease/hotplug.h"

#include "lease/local.h"

struct devices *hotplug_devices(struct lend *l)
{
    return local_backend(l)->devices;
}

void hotplug_apply(struct lend *l, uint64_t held_back, uint64_t leaving, bool poll)
{
    if (!poll && held_back == local_backend(l)->held_back && leaving == l->leaving)
        return;
    local_backend(l)->held_back = held_back;
    l->leaving = leaving;
    lend_poll_devices(l);
}

uint64_t hotplug_leaving_devices(const struct lend *l)
{
    return l->leaving;
}

const char *hotplug_pool_broker(const struct lend *l)
{
    return l->ops->pool_broker ? l->ops->pool_broker(l) : NULL;
}
