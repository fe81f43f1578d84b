#include "lease/hotplug.h"

#include <assert.h>

#include "lease/remote.h"

struct devices *hotplug_devices(struct lend *l)
{
    assert(!l->remote);
    return l->devices;
}

void hotplug_apply(struct lend *l, uint64_t held_back, uint64_t leaving, bool poll)
{
    assert(!l->remote);
    if (!poll && held_back == l->held_back && leaving == l->leaving)
        return;
    l->held_back = held_back;
    l->leaving = leaving;
    lend_poll_devices(l);
}

uint64_t hotplug_leaving_devices(const struct lend *l)
{
    return l->leaving;
}

const char *hotplug_pool_broker(const struct lend *l)
{
    return l->remote && json_get_bool(l->remote->inventory, "has_pool", 0) ? l->remote->path : NULL;
}
