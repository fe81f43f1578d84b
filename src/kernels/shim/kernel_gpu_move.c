/* Finds a free GPU for a cell that has no resource request.
 *
 * Such a cell queues at its first CUDA call, when it is too late to run it elsewhere. So if a
 * kernel has used a GPU, and only other nodes have a free one, its next cell is held before it
 * starts. The model reports that, and the daemon migrates the kernel (cluster/room.c). */
#include "base/alloc.h"
#include "sched/need.h"
#include "shim/kernel_own.h"

static bool has_gpu_here(const struct kernel *k)
{
    if (loan_granted(&k->loan) || loan_status(&k->loan)->resident || gpu_tenant_has_room(&k->gpu))
        return true;
    autojson json_t *capacity = lend_room(k->host->lend);
    return json_get_int(capacity, "devices", 1) > 0;
}

static bool can_move(const struct kernel *k)
{
    return k->host->free_gpu_node && kernel_keeps_state(k);
}

/* Resource requests have their own queue, in which a kernel migrates to what it has asked for. */
static bool is_plain_cell(struct kernel *k, struct jmsg *m)
{
    struct cell_request request;
    struct err ignored; /* admission reports it */
    return kernel_is_user_code(m) && kernel_need(k, m, &request, &ignored) == 0 &&
           need_none(&request.need);
}

bool kernel_gpu_move_helps(struct kernel *k, struct jmsg *m)
{
    if (kernel_relocate_has_cell(k)) /* it queues here, and can move from that queue */
        return false;
    /* A kernel that has just arrived runs one cell here, so that it cannot bounce between nodes. */
    return k->last_cell && can_move(k) && !has_gpu_here(k) && is_plain_cell(k, m);
}

char *kernel_gpu_move_advise(struct kernel *k, const char *text)
{
    if (!text || !execq_running(k->queue) || !can_move(k) || lend_limited(k->host->lend, &k->loan))
        return NULL;
    admission_allow_seeking(k->admission);
    if (kernel_migration_refusal(k))
        return xasprintf("%s Node %s has a free GPU, but this kernel could not move there: %s.",
                         text, k->host->free_gpu_node, kernel_migration_refusal(k));
    return xasprintf(
        "%s Node %s has a free GPU. To move there, interrupt this cell and run it again.", text,
        k->host->free_gpu_node);
}
