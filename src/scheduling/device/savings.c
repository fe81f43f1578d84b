#include "device/savings.h"

#include <assert.h>
#include <sys/param.h>

#include "base/alloc.h"

#define HOUR 3600.0
#define US 1e6

static const char released_method[] =
    "Against each kernel keeping its GPU: the time between two of its leases, without waits and "
    "pauses, times the smaller lease. Nothing counts after its last lease.";
static const char spared_method[] =
    "Against starting again: the elapsed time up to the savepoint from which a cell or script "
    "continued. Each second counts once, however often it continued.";

static void add_released(struct savings *s, int64_t from_us, int64_t to_us, double devices)
{
    assert(from_us < to_us && devices > 0);
    s->total.released += devices * (double)(to_us - from_us) / US;
    for (size_t i = 0; i < s->nsteps; i++) {
        int64_t start_us = s->from_us + (int64_t)i * s->step_us;
        int64_t overlap_us = MIN(to_us, start_us + s->step_us) - MAX(from_us, start_us);
        if (overlap_us > 0)
            s->steps[i].released += devices * (double)overlap_us / US;
    }
}

static void add_lease(struct savings *s, const struct usage_entry *u)
{
    if (!s->last_leases)
        s->last_leases = json_object();
    autofree char *key = xasprintf("%s\n%s", u->user, u->kernel);
    const json_t *last = json_object_get(s->last_leases, key);
    int64_t last_end_us = json_get_int(last, "end", 0);
    int64_t asked_us = u->end_us - (int64_t)((u->waited + u->held + u->paused) * US);
    struct usage_entry one_second = *u;
    one_second.held = 1;
    double devices = usage_device_seconds(&one_second);
    double released = MIN(devices, json_number_value(json_object_get(last, "devices")));
    if (released > 0 && last_end_us < asked_us) {
        add_released(s, last_end_us, asked_us, released);
        s->simulated |= u->simulated;
    }
    /* After an abandoned wait, the kernel still has no more than it had before. */
    json_object_set_new(s->last_leases, key,
                        json_pack("{s:I,s:f}", "end", (json_int_t)MAX(last_end_us, u->end_us),
                                  "devices", u->held > 0 ? devices : released));
}

static void add_continuation(struct savings *s, const struct usage_entry *u)
{
    s->continued += u->footprint.continued;
    s->total.spared += u->footprint.spared_s;
    if (!s->nsteps)
        return;
    assert(s->step_us > 0);
    int64_t step = MAX(0, u->end_us - s->from_us) / s->step_us;
    s->steps[MIN((size_t)step, s->nsteps - 1)].spared += u->footprint.spared_s;
}

void savings_visit(void *arg, struct usage_entry *entry)
{
    if (entry->is_footprint)
        add_continuation(arg, entry);
    else if (entry->devices && usage_is_of_kernel(entry))
        add_lease(arg, entry);
}

void savings_free(struct savings *s)
{
    json_decref(STEAL(s->last_leases));
}

json_t *savings_model(const struct savings *s)
{
    return json_pack("{s:f,s:b,s:s,s:f,s:I,s:s}", "released_device_hours", s->total.released / HOUR,
                     "released_simulated", (int)s->simulated, "released_method", released_method,
                     "spared_hours", s->total.spared / HOUR, "continued",
                     (json_int_t)MIN(s->continued, (double)INT32_MAX), "spared_method",
                     spared_method);
}
