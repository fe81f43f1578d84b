/* Cells that can wait for cleaner energy: `%%reitos deferrable=6h` starts within six hours, when
 * the grid is expected to emit the least. That is said in the cell's output, with what it saves. */
#include "base/alloc.h"
#include "shim/kernel_own.h"

#define LOOK_MS 1000

static void show(struct kernel *k, const char *text)
{
    struct defer *d = &k->defer;
    if (!d->told) {
        kernel_record(k, d->cell); /* so that readers know whose output this is */
        kernel_say_status(k, "busy", d->cell);
    }
    kernel_show(k, d->cell, "defer", text, d->told);
    d->told = 1;
}

static void look_at_clock(void *arg)
{
    struct kernel *k = arg;
    struct defer *d = &k->defer;
    if (sys.wall_us() < d->plan.start_us)
        return; /* timers do not know when the clock is set, or the machine was suspended */
    d->timer = loop_timer_stop(d->timer);
    autofree char *text = xasprintf("Deferred for %.1f hours: forecast carbon intensity is now "
                                    "%.0f g CO2e/kWh instead of %.0f (%.0f %% less).",
                                    (double)(d->plan.start_us - d->asked_us) / 3.6e9, d->plan.then,
                                    d->plan.now, 100 * (1 - d->plan.then / d->plan.now));
    show(k, text);
    k->host->changed(k->host->arg, k, 0);
    execq_ready(k->queue, k->state == KSTATE_READY);
}

static int begin(struct kernel *k, int64_t within_us, struct err *e)
{
    struct defer *d = &k->defer;
    struct carbon *c;
    char start[SYS_TIME_MAX];
    if (!k->host->carbon || !*k->host->carbon)
        return err_set(e, ERR_CONFIG, "no carbon intensity source; set --carbon");
    int rc = carbon_open(k->host->carbon, &c, e);
    if (rc < 0)
        return rc;
    d->asked_us = sys.wall_us();
    d->plan = carbon_plan(c, d->asked_us, within_us);
    carbon_close(c);
    if (d->plan.start_us <= d->asked_us)
        return err_set(
            e, ERR_NOT_FOUND,
            "carbon intensity (%.0f g CO2e/kWh) is not forecast to fall by 5%% before the deadline",
            d->plan.now);
    d->timer = loop_timer_start(k->host->loop, LOOK_MS, LOOK_MS, look_at_clock, k);
    sys_time_iso(d->plan.start_us, start);
    autofree char *text =
        xasprintf("Waiting until %.10s %.5s UTC for lower carbon intensity (forecast: %.0f g "
                  "CO2e/kWh instead of %.0f). Interrupt the kernel to cancel.",
                  start, start + 11, d->plan.then, d->plan.now);
    show(k, text);
    k->host->changed(k->host->arg, k, 0);
    return 0;
}

int kernel_defer(struct kernel *k, struct jmsg *m, int64_t within_us)
{
    struct err e = {0};
    if (k->defer.cell == m)
        return k->defer.timer != NULL;
    kernel_defer_end(k, k->defer.cell);
    k->defer.cell = jmsg_ref(m);
    if (begin(k, within_us, &e) < 0) {
        autofree char *text = xasprintf("Not deferred: %s.", e.msg);
        show(k, text);
    }
    return k->defer.timer != NULL;
}

int kernel_defer_told(const struct kernel *k, const struct jmsg *m)
{
    return k->defer.cell == m && k->defer.told;
}

void kernel_defer_end(struct kernel *k, const struct jmsg *m)
{
    if (!m || k->defer.cell != m)
        return;
    loop_timer_stop(k->defer.timer);
    jmsg_unref(k->defer.cell);
    k->defer = (struct defer){0};
}
