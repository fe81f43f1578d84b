#include "lease/allowance.h"

#include "lease/backend.h"

json_t *lend_allowance(struct lend *l, const char *user)
{
    return l->ops->allowance(l, user);
}

uint64_t lend_gpu_memory_limit(struct lend *l, const char *user)
{
    autojson json_t *allowance = lend_allowance(l, user);
    return (uint64_t)json_get_int(allowance, "gpu_memory", 0);
}

uint32_t lend_gpu_limit(struct lend *l, const char *user)
{
    autojson json_t *allowance = lend_allowance(l, user);
    int64_t least = SCHED_DEVICES;
    json_foreach_item(limit, json_object_get(allowance, "limits")) {
        int64_t gpus = json_get_int(limit, "gpus", SCHED_DEVICES);
        if (gpus < least)
            least = gpus;
    }
    return (uint32_t)least;
}

void lend_listen(struct lend *l, lend_message_fn fn, void *arg)
{
    l->listener = fn;
    l->listener_arg = arg;
}

bool lend_send(struct lend *l, json_t *message)
{
    autojson json_t *owned = message;
    return l->ops->send && l->ops->send(l, owned);
}
