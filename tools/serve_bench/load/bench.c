#include "serve_bench/load/bench.h"

#include <math.h>

#include "base/alloc.h"

#define IDLE_REQUESTS 5
/* A run is long enough for this many late requests at the SLA's limit. With fewer than three, not
 * even a run without a late request would be significant. */
#define LATE_REQUESTS_MIN 6
#define PROBE_IF_LONGER_US 20000000 /* than this, for the first run of a search */
#define BURST_MAX 256
#define BURST_GAIN_MIN 1.2 /* in throughput, from twice as many requests */
#define SAME_MIX_TOLERANCE 0.01

unsigned load_model_count(const struct load *load)
{
    unsigned count = 0;
    for (unsigned m = 0; m < SERVING_MODELS_MAX; m++)
        count += load->rates[m] > 0;
    return count;
}

const struct peak *bench_peak_alone(const struct bench *b, unsigned device, unsigned model)
{
    for (size_t i = 0; i < b->npeaks; i++) {
        const struct load *mix = &b->peaks[i].mix;
        if (mix->device == device && mix->rates[model] > 0 && load_model_count(mix) == 1)
            return &b->peaks[i];
    }
    return NULL;
}

static int execute_within_budget(struct bench *b, struct schedule *s, struct err *e)
{
    int rc = b->execute(b->arg, s, e);
    b->budget_us -= schedule_elapsed_us(s);
    if (b->budget_us < 0)
        b->budget_us = 0;
    return rc;
}

/* Returns the latency of one request to an idle server, in microseconds. */
static int send_one_request(struct bench *b, unsigned device, unsigned model, struct err *e)
{
    struct schedule s;
    schedule_init_burst(&s, device, model, 1);
    int rc = execute_within_budget(b, &s, e);
    if (rc == 0)
        rc = s.error.code ? err_set(e, s.error.code, "%s", s.error.msg) : s.requests->latency_us;
    b->meets_sla_when_idle[device][model] |= rc >= 0 && !sla_is_late(&b->sla, s.requests);
    schedule_free(&s);
    return rc < 0 ? err_wrap(e, "%s on %s", b->models[model], b->devices[device].name) : rc;
}

/* Also warms every model up, and finds a broken one before any time is spent on the others. */
static int measure_idle_latencies(struct bench *b, unsigned device, struct err *e)
{
    for (unsigned m = 0; m < b->nmodels; m++) {
        int64_t *least = &b->idle_latency_us[device][m];
        b->meets_sla_when_idle[device][m] = false;
        for (int i = 0; i < IDLE_REQUESTS && b->devices[device].batch[m]; i++) {
            int latency_us = send_one_request(b, device, m, e);
            if (latency_us < 0)
                return latency_us;
            if (i == 0 || latency_us < *least)
                *least = latency_us + 1;
        }
    }
    return 0;
}

static int64_t choose_run_length(const struct bench *b, const struct load *load)
{
    double length_us = (double)b->duration_us;
    double requests = LATE_REQUESTS_MIN / sla_allowed_share(&b->sla);
    for (unsigned m = 0; m < b->nmodels; m++)
        if (load->rates[m] > 0)
            length_us = fmax(length_us, requests / load->rates[m] * 1e6);
    return (int64_t)fmin(length_us * (VERDICT_BATCHES + 1) / VERDICT_BATCHES, 1e17);
}

static int run_load(void *arg, const struct load *load, struct run_summary *ret, struct err *e)
{
    struct bench *b = arg;
    int64_t length_us = choose_run_length(b, load);
    if (length_us > b->budget_us)
        return err_set(e, ERR_LIMIT,
                       "the next run needs %.0f s, but %.0f s remain; raise --max-time",
                       ceil((double)length_us / 1e6), floor((double)b->budget_us / 1e6));
    struct schedule s;
    schedule_init(&s, load, b->arrivals, length_us, b->seed++);
    int rc = execute_within_budget(b, &s, e);
    if (rc == 0) {
        verdict_assess(&s, &b->sla, ret);
        if (b->progress)
            b->progress(b, ret);
    }
    schedule_free(&s);
    /* Errors under load are a result. A server that has crashed would only look overloaded. */
    for (unsigned m = 0; rc >= 0 && ret->failed && m < b->nmodels; m++)
        if (load->rates[m] > 0)
            rc = send_one_request(b, load->device, m, e);
    return rc < 0 ? rc : 0;
}

static int add_peak(struct bench *b, const struct load *mix, double start_rate, double safe_rate,
                    struct err *e)
{
    ARRAY_RESERVE(b->peaks, b->npeaks);
    struct peak *peak = &b->peaks[b->npeaks];
    *peak = (struct peak){.mix = *mix};
    const struct peak_search search = {start_rate, b->max_rate, b->precision,
                                       run_load,   b,           safe_rate};
    int rc = start_rate > 0 ? peak_find(peak, &search, e) : 0;
    b->npeaks += rc == 0 || peak->nruns > 0;
    return rc;
}

/* Raises *rate to the best throughput of ever larger bursts that the server answers within the SLA.
 */
static int probe_concurrency(struct bench *b, unsigned device, unsigned model, double *rate,
                             struct err *e)
{
    for (size_t count = 2; count <= BURST_MAX && *rate < b->max_rate && b->budget_us > 0;
         count *= 2) {
        struct schedule s;
        int64_t slowest_us = 1;
        schedule_init_burst(&s, device, model, count);
        int rc = execute_within_budget(b, &s, e);
        bool is_served = rc == 0 && !s.error.code && !s.aborted;
        for (size_t i = 0; i < count; i++) {
            is_served &= !sla_is_late(&b->sla, &s.requests[i]);
            if (s.requests[i].latency_us > slowest_us)
                slowest_us = s.requests[i].latency_us;
        }
        schedule_free(&s);
        double throughput = (double)count * 1e6 / (double)slowest_us;
        if (!is_served || throughput < *rate * BURST_GAIN_MIN)
            return rc;
        *rate = throughput;
    }
    return 0;
}

static int measure_alone(struct bench *b, unsigned device, unsigned model, struct err *e)
{
    struct load mix = {.device = device};
    mix.rates[model] = 1;
    int64_t idle_us = b->idle_latency_us[device][model];
    if (!b->meets_sla_when_idle[device][model])
        return add_peak(b, &mix, 0, 0, e);
    /* Start at half the capacity. Low rates need long runs, so a slow model's is worth probing. */
    double serial = 1e6 / (double)idle_us, capacity = serial;
    double first_run_us = LATE_REQUESTS_MIN / sla_allowed_share(&b->sla) / (serial / 2) * 1e6;
    int rc = 0;
    if (first_run_us > PROBE_IF_LONGER_US)
        rc = probe_concurrency(b, device, model, &capacity, e);
    return rc < 0 ? rc : add_peak(b, &mix, capacity / 2, serial / 2, e);
}

static bool is_mix_measured(const struct bench *b, const struct load *mix)
{
    for (size_t i = 0; i < b->npeaks; i++) {
        double distance = b->peaks[i].mix.device != mix->device;
        for (unsigned m = 0; m < b->nmodels; m++)
            distance += fabs(b->peaks[i].mix.rates[m] - mix->rates[m]);
        if (distance < SAME_MIX_TOLERANCE && load_model_count(&b->peaks[i].mix) > 1)
            return true;
    }
    return false;
}

/* Leaves out the models that the device does not serve within the SLA even alone. */
static int measure_mix(struct bench *b, unsigned device, const double *ratios, struct err *e)
{
    struct load mix = {.device = device};
    double device_share = 0;
    for (unsigned m = 0; m < b->nmodels; m++) {
        const struct peak *alone = bench_peak_alone(b, device, m);
        if (alone && alone->rate > 0) {
            mix.rates[m] = ratios[m];
            device_share += ratios[m] / alone->rate;
        }
    }
    if (load_model_count(&mix) < 2)
        return 0;
    double total = load_total_rate(&mix);
    for (unsigned m = 0; m < b->nmodels; m++)
        mix.rates[m] /= total;
    /* Start a little below the rate at which sharing breaks even. */
    return is_mix_measured(b, &mix) ? 0 : add_peak(b, &mix, 0.75 * total / device_share, 0, e);
}

/* Equal shares of the device's time; for two models, also 1:3 and 3:1. */
static int measure_default_mixes(struct bench *b, unsigned device, struct err *e)
{
    static const double first_model_weights[] = {1, 1.0 / 3, 3};
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < (b->nmodels == 2 ? COUNTOF(first_model_weights) : 1); i++) {
        double ratios[SERVING_MODELS_MAX] = {0};
        for (unsigned m = 0; m < b->nmodels; m++) {
            const struct peak *alone = bench_peak_alone(b, device, m);
            ratios[m] = alone ? alone->rate : 0;
        }
        ratios[0] *= first_model_weights[i];
        rc = measure_mix(b, device, ratios, e);
    }
    return rc;
}

static int measure_device(struct bench *b, unsigned device, struct err *e)
{
    int rc = 0;
    for (unsigned m = 0; rc == 0 && m < b->nmodels; m++)
        if (b->devices[device].batch[m])
            rc = measure_alone(b, device, m, e);
    for (unsigned i = 0; rc == 0 && i < b->nmixes; i++)
        rc = measure_mix(b, device, b->mixes[i], e);
    if (rc < 0 || b->nmixes)
        return rc;
    rc = measure_default_mixes(b, device, e);
    return rc < 0 ? rc : measure_mix(b, device, b->demand, e);
}

int bench_measure(struct bench *b, struct err *e)
{
    int rc = 0;
    for (unsigned d = 0; rc == 0 && d < b->ndevices; d++)
        rc = measure_idle_latencies(b, d, e);
    for (unsigned d = 0; rc == 0 && d < b->ndevices; d++)
        rc = measure_device(b, d, e);
    return rc;
}

void bench_free(struct bench *b)
{
    free(STEAL(b->peaks));
    b->npeaks = 0;
}
