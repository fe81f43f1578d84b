/* What was used and saved in the last days. docs/reference/scripts.md states the model. */
#include <stdlib.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "device/meter.h"
#include "device/savings.h"
#include "device/usage_report.h"
#include "gateway/dashboard/dashboard.h"

#define DEFAULT_DAYS 7
#define MAX_DAYS 366
#define US_PER_DAY 86400000000LL
#define HOURS_PER_DAY 24
#define SECONDS_PER_HOUR 3600.0
#define JOULES_PER_KWH 3.6e6
#define IDLE_GPU_WATTS (METER_DEVICE_BUSY_W * METER_DEVICE_IDLE)

struct savings_call {
    struct http_req *request;
    const struct conf *conf;
    int64_t from_us, now_us;
    json_t *reply; /* NULL after an error */
    struct err error;
};

static json_t *describe_savings(const struct savings_call *call, const struct usage *usage,
                                struct carbon *carbon)
{
    const struct usage_row *used = &usage->total;
    double seconds = usage->reserved - used->devices, joules = seconds * IDLE_GPU_WATTS;
    json_t *grams =
        carbon ? json_real(joules * carbon_grams(carbon, call->from_us, call->now_us, 1)) : NULL;
    json_t *saved = json_pack("{s:f,s:f,s:o?}", "device_hours", seconds / SECONDS_PER_HOUR, "kwh",
                              joules / JOULES_PER_KWH, "co2e_grams", grams);
    return json_pack(
        "{s:f,s:f,s:b,s:f,s:o?,s:f,s:o}", "device_hours", used->devices / SECONDS_PER_HOUR,
        "reserved_device_hours", usage->reserved / SECONDS_PER_HOUR, "simulated",
        used->simulated > 0, "kwh", used->joules / JOULES_PER_KWH, "co2e_grams",
        carbon ? json_real(used->grams) : NULL, "idle_gpu_watts", IDLE_GPU_WATTS, "saved", saved);
}

/* One step for each day, or for each hour of a single day. */
static struct savings create_steps(const struct savings_call *call)
{
    int64_t period_us = call->now_us - call->from_us;
    int64_t count = period_us > US_PER_DAY ? period_us / US_PER_DAY : HOURS_PER_DAY;
    return (struct savings){.steps = xcalloc((size_t)count, sizeof(struct savings_amount)),
                            .nsteps = (size_t)count,
                            .from_us = call->from_us,
                            .step_us = period_us / count};
}

static json_t *describe_steps(const struct savings *s)
{
    json_t *model = savings_model(s), *steps = json_array();
    for (size_t i = 0; i < s->nsteps; i++) {
        int64_t end_us = s->from_us + (int64_t)(i + 1) * s->step_us;
        json_array_append_new(
            steps, json_pack("{s:f,s:f,s:f}", "end", (double)end_us / 1e6, "released_device_hours",
                             s->steps[i].released / SECONDS_PER_HOUR, "spared_hours",
                             s->steps[i].spared / SECONDS_PER_HOUR));
    }
    json_object_set_new(model, "step_seconds", json_real((double)s->step_us / 1e6));
    json_object_set_new(model, "steps", steps);
    return model;
}

/* Includes cells without a lease, which the reply's older fields do not. */
static int add_footprint(struct savings_call *call, struct carbon *carbon)
{
    struct savings savings = create_steps(call);
    struct usage_query query = {.from_us = call->from_us,
                                .carbon = carbon,
                                .footprints = call->conf->data,
                                .pue = call->conf->pue,
                                .running = true,
                                .visit = savings_visit,
                                .arg = &savings};
    struct usage usage = {0};
    int rc = usage_report(call->conf, &query, &usage, &call->error);
    if (rc >= 0) {
        const struct usage_row *used = &usage.total;
        json_object_set_new(call->reply, "savings", describe_steps(&savings));
        json_object_set_new(call->reply, "footprint",
                            json_pack("{s:f,s:f,s:o?}", "kwh", used->joules / JOULES_PER_KWH,
                                      "kwh_measured", used->measured / JOULES_PER_KWH, "co2e_grams",
                                      carbon ? json_real(used->grams) : NULL));
    }
    usage_free(&usage);
    savings_free(&savings);
    free(savings.steps);
    return rc;
}

/* Runs in the thread pool. */
static void compute_savings(void *arg)
{
    struct savings_call *call = arg;
    struct usage_query query = {.from_us = call->from_us};
    struct usage usage = {0};
    autofree char *source = carbon_file(call->conf->carbon, call->conf->data);
    if (*source && carbon_open(source, &query.carbon, &call->error) < 0)
        return;
    if (usage_report(call->conf, &query, &usage, &call->error) >= 0)
        call->reply = describe_savings(call, &usage, query.carbon);
    if (call->reply && add_footprint(call, query.carbon) < 0)
        json_decref(STEAL(call->reply));
    usage_free(&usage);
    carbon_close(query.carbon);
}

static void send_savings(void *arg)
{
    autofree struct savings_call *call = arg;
    if (call->reply)
        http_reply_json(call->request, 200, call->reply);
    else
        http_reply_status(call->request, 503, call->error.msg);
}

void dashboard_get_savings(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    const char *text = http_query(r, "days");
    char *end = NULL;
    long days = text ? strtol(text, &end, 10) : DEFAULT_DAYS;
    if ((end && *end) || days < 1 || days > MAX_DAYS) {
        http_reply_status(r, 400, "days must be a whole number from 1 to 366");
        return;
    }
    int64_t now_us = sys.wall_us();
    struct savings_call *call = xcalloc(1, sizeof *call);
    *call = (struct savings_call){
        .request = r, .conf = gw->conf, .from_us = now_us - days * US_PER_DAY, .now_us = now_us};
    loop_work(gw->loop, compute_savings, send_savings, call);
}
