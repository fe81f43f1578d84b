/* Cells that need more than this machine has, where there are other nodes: the model says what is
 * lacking, and the daemon lets the kernel go where that is (cluster/room.c). When nobody has it in
 * time, the cell is refused as on a machine that is alone. */
#include "base/alloc.h"
#include "sched/need.h"
#include "shim/kernel_own.h"

#define LACK_MS 15000

static void on_late(void *arg)
{
    struct kernel *k = arg;
    k->lack.timer = loop_timer_stop(k->lack.timer);
    execq_ready(k->queue, k->state == KSTATE_READY);
}

int kernel_lack(struct kernel *k, struct jmsg *m, const struct sched_need *need)
{
    if (!k->host->others)
        return 0;
    if (k->lack.cell == m)
        return k->lack.timer != NULL;
    kernel_lack_end(k, k->lack.cell);
    k->lack.cell = jmsg_ref(m);
    k->lack.need = *need;
    k->lack.timer = loop_timer_start(k->host->loop, LACK_MS, 0, on_late, k);
    k->host->changed(k->host->arg, k, 1);
    return 1;
}

void kernel_lack_end(struct kernel *k, const struct jmsg *m)
{
    if (!m || k->lack.cell != m)
        return;
    loop_timer_stop(k->lack.timer);
    jmsg_unref(k->lack.cell);
    k->lack = (struct lack){0};
}
