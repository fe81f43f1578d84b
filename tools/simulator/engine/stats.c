#include "simulator/engine/stats.h"

#include "base/alloc.h"
#include "base/formats/number.h"

static int by_value(const void *a, const void *b)
{
    const int64_t *x = a, *y = b;
    return COMPARE(*x, *y);
}

int64_t *stats_delays(const struct trace *t, const struct sim_result *r, size_t *ret_n)
{
    int64_t *delays = xmalloc((t->n + 1) * sizeof *delays);
    size_t n = 0;
    for (uint32_t i = 0; i < t->n; i++)
        if (r->cells[i].began >= 0)
            delays[n++] = r->cells[i].began - r->cells[i].submitted;
    qsort(delays, n, sizeof *delays, by_value);
    *ret_n = n;
    return delays;
}

static double ratio(double a, double b)
{
    return b > 0 ? a / b : 0;
}

struct person {
    double delay, cells; /* seconds in all, and of how many cells */
    double took, ran, used;
};

static int by_use(const void *a, const void *b)
{
    const struct person *x = a, *y = b;
    return x->used != y->used ? COMPARE(x->used, y->used) : COMPARE(x->delay, y->delay);
}

static void compare_users(const struct trace *t, const struct sim_result *r, struct stats *ret)
{
    autofree struct person *all = xcalloc(t->users + 1, sizeof *all);
    double sum = 0, squares = 0, delay[2] = {0}, cells[2] = {0};
    uint32_t n = 0;
    for (uint32_t i = 0; i < t->n; i++) {
        const struct trace_cell *c = &t->cells[i];
        struct person *p = &all[c->user];
        if (r->cells[i].began < 0)
            continue;
        p->delay += (double)(r->cells[i].began - r->cells[i].submitted) / 1e6;
        p->took += (double)(r->cells[i].ended - r->cells[i].submitted);
        p->ran += (double)c->length;
        p->used += (double)c->length * c->need.devices * c->need.share;
        p->cells++;
    }
    for (uint32_t i = 0; i < t->users; i++)
        if (all[i].cells > 0)
            all[n++] = all[i];
    qsort(all, n, sizeof *all, by_use);
    for (uint32_t i = 0; i < n; i++) {
        double stretch = ratio(all[i].took, all[i].ran);
        sum += stretch;
        squares += stretch * stretch;
        delay[2 * i >= n] += all[i].delay;
        cells[2 * i >= n] += all[i].cells;
    }
    ret->jain = ratio(sum * sum, n * squares);
    ret->light_s = ratio(delay[0], cells[0]);
    ret->heavy_s = ratio(delay[1], cells[1]);
}

struct stats_carbon stats_carbon_of(const struct trace *t, const struct sim_result *r,
                                    struct carbon *c)
{
    static const double kwh = 3.6e6;
    struct stats_carbon s = {0};
    int64_t from = carbon_first(c);
    double energy = 0;
    for (uint32_t i = 0; i < t->n; i++) {
        const struct sim_cell *x = &r->cells[i];
        double joules = (double)t->cells[i].length / 1e6 * t->cells[i].need.devices *
                        t->cells[i].need.share / SCHED_WHOLE;
        int64_t asked = from + x->submitted - x->deferred;
        if (!t->cells[i].deferrable || x->began < 0 || joules <= 0)
            continue;
        s.cells++;
        s.deferred += x->deferred > 0;
        s.mean_s += (double)x->deferred / 1e6;
        energy += joules;
        s.grams += carbon_grams(c, from + x->began, from + x->ended, joules);
        s.at_once += carbon_grams(c, asked, asked + t->cells[i].length, joules);
    }
    s.grams = ratio(s.grams * kwh, energy);
    s.at_once = ratio(s.at_once * kwh, energy);
    s.mean_s = ratio(s.mean_s, s.cells);
    return s;
}

struct stats stats_of(const struct trace *t, const struct sim_result *r)
{
    static const size_t percent[] = {50, 95, 99, 100};
    double at_once[2] = {0}, all[2] = {0}, added = 0, ran = 0;
    for (uint32_t i = 0; i < t->n; i++) {
        const struct sim_cell *c = &r->cells[i];
        if (c->began < 0)
            continue;
        bool is_long = t->cells[i].length > STATS_SHORT;
        all[is_long]++;
        at_once[is_long] += c->began - c->submitted <= SCHED_SECOND;
        if (is_long) {
            added += (double)(c->ended - c->submitted - t->cells[i].length);
            ran += (double)t->cells[i].length;
        }
    }
    struct stats s = {.started_1s = ratio(at_once[0] + at_once[1], all[0] + all[1]),
                      .started_1s_short = ratio(at_once[0], all[0]),
                      .stretch_long = ratio(added, ran)};
    compare_users(t, r, &s);
    size_t n;
    autofree int64_t *delays = stats_delays(t, r, &n);
    for (size_t i = 0; i < n; i++)
        s.mean += (double)delays[i] / 1e6 / (double)n;
    for (size_t i = 0; n && i < COUNTOF(percent); i++)
        s.delays[i] = delays[(n * percent[i] + 99) / 100 - 1];
    return s;
}
