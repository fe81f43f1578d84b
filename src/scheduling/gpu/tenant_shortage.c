/* Tells a user which programs outside the queue hold the GPU memory that an allocation lacks. */
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "gpu/tenant_private.h"
#include "lease/residency.h"

/* Returns the programs on `devices` as a list for the user, or NULL if none is known. Heap. */
static char *name_programs(const struct lend *lend, uint64_t devices)
{
    autobuf struct buf list = BUF_INIT(BUF_DEFAULT_MAX);
    for (; devices; devices &= devices - 1) {
        const char *names = residency_outside_names(lend, devices & -devices);
        if (*names && !strstr(buf_str(&list), names))
            buf_add(&list, "%s%s", list.len ? ", " : "", names);
    }
    return list.len ? xstrdup(buf_str(&list)) : NULL;
}

/* Returns false if the memory would not suffice without such programs either. */
static bool find_shortage(struct gpu_tenant *t, uint64_t bytes, struct gpu_shortage *ret)
{
    struct lend *lend = t->host->lend;
    uint64_t devices = tenant_bound_devices(t);
    uint64_t capacity = residency_capacity(lend, devices);
    bytes += gpu_tenant_context_bytes(t, capacity);
    if (bytes > capacity)
        return false;
    lend_poll_devices(lend);
    uint64_t usable = residency_usable(lend, devices);
    int mib = (int)((capacity - usable) >> 20);
    if (!mib)
        return false;
    char *programs = name_programs(lend, devices);
    if (programs)
        *ret =
            (struct gpu_shortage){MSG_GPU_MEMORY_OUTSIDE,
                                  xasprintf(MSG_GPU_MEMORY_OUTSIDE_TEXT, mib, programs), programs};
    else if (bytes > usable)
        *ret = (struct gpu_shortage){MSG_GPU_MEMORY_OUTSIDE_UNNAMED,
                                     xasprintf(MSG_GPU_MEMORY_OUTSIDE_UNNAMED_TEXT, mib), NULL};
    return programs || bytes > usable;
}

void tenant_report_shortage(struct gate_process *p, uint64_t bytes)
{
    struct gpu_tenant *t = p->tenant;
    struct gpu_shortage shortage;
    /* Libraries free their caches and try again. One explanation for each cell is enough. */
    if (p->refusal || !find_shortage(t, bytes, &shortage)) {
        gate_process_send(p, GATE_NO_MEMORY, "");
        return;
    }
    if (t->ops->show_shortage && t->ops->show_shortage(t->loan->arg, &shortage))
        p->refusal = xstrdup(shortage.text); /* the gate then does not print it again */
    gate_process_send(p, GATE_NO_MEMORY, shortage.text);
    free(shortage.text);
    free(shortage.programs);
}
