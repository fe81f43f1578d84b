/* Delivers an interrupt to a kernel's process at a moment when it will not be lost. */
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/log.h"
#include "shim/kenv.h"
#include "shim/kernel_own.h"

/* ipykernel loses a signal that comes between execute_input and the cell's own code. */
#define SETTLE_MS 30

struct kernel_interrupt {
    bool pending;         /* until the cell has started */
    int delivered;        /* during this cell */
    struct jmsg *request; /* a client's interrupt_request; or NULL */
    struct loop_timer *settle;
};

/* A cell may wait behind the previous one's save, and a signal could hit ipykernel between the two.
 * So a file tells the save that it is to be abandoned (python/reitos/state/saving/watchdog.py). */
static void set_pending(struct kernel *k, bool pending)
{
    if (k->interrupt->pending == pending)
        return;
    k->interrupt->pending = pending;
    autofree char *path = xasprintf("%s/began.interrupt", k->files.dir);
    if (!pending) {
        IGNORE_RESULT(unlink(path)); /* it is absent if it could not be written */
        return;
    }
    autofd int file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0)
        log_warn("interrupt waits for a save", "kernel", k->id, "reason", strerror(errno), NULL);
}

void kernel_interrupt_now(struct kernel *k)
{
    set_pending(k, false);
    k->interrupt->delivered = 1;
    if (!k->pid || !k->conn)
        return;
    autojmsg struct jmsg *asked = STEAL(k->interrupt->request);
    if (asked) { /* a client's own interrupt_request */
        kernel_transmit(k, asked);
        gpu_tenant_interrupt(&k->gpu, execq_running(k->queue) != NULL);
        return;
    }
    /* A signal to the process group would end `conda run`, and the kernel with it. */
    if (strcmp(json_get_str(k->spec, "interrupt", "signal"), "message") == 0 ||
        kenv_uses_launcher(json_object_get(k->spec, "argv"))) {
        autojson json_t *content = json_object();
        struct err e = {0};
        if (kconn_request(k->conn, "interrupt_request", content, &e) < 0)
            log_warn("interrupt not sent", "kernel", k->id, "reason", e.msg, NULL);
    } else {
        kproc_signal(k->pid, SIGINT);
    }
    gpu_tenant_interrupt(&k->gpu, execq_running(k->queue) != NULL);
}

static void on_settled(void *arg)
{
    struct kernel *k = arg;
    k->interrupt->settle = loop_timer_stop(k->interrupt->settle);
    if (k->state == KSTATE_READY)
        kernel_interrupt_when_settled(k);
}

void kernel_interrupt_when_settled(struct kernel *k)
{
    if (k->interrupt->settle)
        return;
    if (kernel_lease_thaw(k)) /* Linux would choose another thread than one that is to wake up */
        k->cell_us = sys.mono_us();
    int64_t ran = (sys.mono_us() - k->cell_us) / 1000;
    if (!execq_running(k->queue) || ran >= SETTLE_MS)
        kernel_interrupt_now(k);
    else
        k->interrupt->settle =
            loop_timer_start(k->host->loop, (uint64_t)(SETTLE_MS - ran), 0, on_settled, k);
}

/* The cell that an interrupt was meant for has ended. A client's own request still wants its
 * answer. */
void kernel_interrupt_cell_ended(struct kernel *k)
{
    k->interrupt->settle = loop_timer_stop(k->interrupt->settle);
    set_pending(k, false);
    k->interrupt->delivered = 0;
    autojmsg struct jmsg *asked = STEAL(k->interrupt->request);
    if (asked)
        kernel_transmit(k, asked);
}

void kernel_interrupt_when_started(struct kernel *k)
{
    set_pending(k, true);
    kernel_lease_thaw(k);
}

void kernel_interrupt_set_request(struct kernel *k, struct jmsg *m)
{
    k->interrupt->request = jmsg_unref(k->interrupt->request);
    if (m)
        k->interrupt->request = jmsg_ref(m);
}

void kernel_interrupt_new_cell(struct kernel *k)
{
    k->interrupt->delivered = 0;
}

void kernel_interrupt_reset(struct kernel *k)
{
    k->interrupt->settle = loop_timer_stop(k->interrupt->settle);
    set_pending(k, false);
    k->interrupt->delivered = 0;
}

bool kernel_interrupt_pending(const struct kernel *k)
{
    return k->interrupt->pending;
}

bool kernel_interrupted(const struct kernel *k)
{
    return k->interrupt->delivered;
}

void kernel_interrupt_init(struct kernel *k)
{
    k->interrupt = xcalloc(1, sizeof *k->interrupt);
}

void kernel_interrupt_free(struct kernel *k)
{
    jmsg_unref(k->interrupt->request);
    loop_timer_stop(k->interrupt->settle);
    free(k->interrupt);
}
