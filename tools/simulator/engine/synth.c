/* Made-up work. Quantities are drawn from quantiles that were measured on a month of interactive
 * training (see docs/tools/simulator.md); between two of them they are spread evenly, so that no
 * function of a mathematical library, which may differ between machines, is needed. */
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/formats/number.h"
#include "simulator/engine/trace.h"

#define POINTS 11
#define SESSIONS_MAX 1000000
#define DAY 86400.0

/* Parts of 1, and the value at each; seconds, or a count. */
static const double at[POINTS] = {0, .05, .10, .25, .50, .75, .90, .95, .99, .999, 1};
typedef const double table[POINTS];

static table run_1 = {20, 40, 60, 90, 120, 240, 540, 960, 5940, 35580, 86400};
static table run_4 = {20, 40, 60, 90, 180, 540, 1680, 3720, 14340, 237180, 400000};
static table run_8 = {20, 40, 50, 60, 120, 360, 1260, 2340, 16740, 150600, 300000};
static table run_lesson = {1, 3, 5, 8, 15, 30, 45, 55, 60, 60, 60};
static table think = {2, 5, 10, 20, 60, 180, 420, 900, 1500, 1800, 1800};
static table away = {1800,   2040,   2280,    3420,    9300,   48120,
                     193560, 431220, 1768500, 2000000, 2000000};
static table cells = {1, 1, 2, 9, 56, 253, 904, 1358, 2974, 5004, 5004};
static table burst = {1, 1, 1, 1, 3, 10, 40, 104, 511, 1829, 1829};
static table lesson = {10, 15, 20, 30, 40, 50, 60, 65, 70, 80, 80};
/* GiB of GPU memory in a class. Assumed, not measured: mostly small models, and a few large ones.
 */
static table lesson_gib = {.5, .5, .6, .7, 1, 2, 4, 8, 12, 14, 14};

static const struct preset {
    const char *name;
    uint32_t sessions;
    double lasts; /* seconds */
    double there,
        arrival;  /* part of the sessions that is there at once; the others come within so long */
    double gaps;  /* think times and pauses are shorter by this */
    double quick; /* part of the cells that takes less than a minute */
    double one, four; /* parts of the sessions with one and four GPUs; the others have eight */
    const double *cells, *burst, *run[3];
} presets[] = {
    {"adobe-like",
     700,
     30 * DAY,
     .15,
     30 * DAY,
     1,
     .5,
     .28,
     .30,
     cells,
     burst,
     {run_1, run_4, run_8}},
    {"crunch", 344, 30 * DAY, .15, 10 * DAY, 5, .5, .28, .30, cells, burst, {run_1, run_4, run_8}},
    {"classroom",
     200,
     5400,
     0,
     600,
     1,
     0,
     1,
     0,
     lesson,
     lesson,
     {run_lesson, run_lesson, run_lesson}},
};

static double part(uint64_t *random)
{
    return (double)(trace_random(random) >> 11) / 9007199254740992.0; /* 2^53 */
}

static double value(const double *t, double u)
{
    size_t i = 1;
    while (u > at[i])
        i++;
    return t[i - 1] + (t[i] - t[i - 1]) * (u - at[i - 1]) / (at[i] - at[i - 1]);
}

static void add(struct trace *t, size_t *cap, const struct trace_cell *c)
{
    if (t->n == *cap) {
        *cap = 2 * *cap + 4096;
        t->cells = xrealloc(t->cells, *cap * sizeof *t->cells);
    }
    t->cells[t->n++] = *c;
}

/* Bursts of cells with time to think between them. One cell takes about as long as the one before:
 * with a probability that is the measured correlation, it is at the same place of the distribution.
 */
static void session(const struct preset *p, uint32_t number, uint64_t *random, struct trace *t,
                    size_t *cap)
{
    double now = part(random) < p->there ? part(random) * 600 : part(random) * p->arrival;
    double kind = part(random), like = part(random);
    int size = kind < p->one ? 0 : kind < p->one + p->four ? 1 : 2;
    double busy = part(random); /* who runs many cells runs many at a time */
    uint32_t left = (uint32_t)value(p->cells, busy), in_burst = 0;
    uint64_t other = ~*random; /* so that sizes do not change the other draws */
    double gib = p->cells == lesson ? value(lesson_gib, part(&other)) : 0;
    while (left > 0 && now < p->lasts) {
        if (in_burst == 0)
            in_burst = (uint32_t)value(p->burst, busy);
        bool quick = part(random) < p->quick;
        if (part(random) >= .62)
            like = part(random);
        double run = quick ? 1 + 59 * part(random) : value(p->run[size], like);
        add(t, cap,
            &(struct trace_cell){.start = (int64_t)(now * 1e6),
                                 .length = (int64_t)(run * 1e6),
                                 .need = {.devices = size == 0   ? 1
                                                     : size == 1 ? 4
                                                                 : 8,
                                          .share = SCHED_WHOLE},
                                 .gpu_memory = (int64_t)(gib * (1 << 30)),
                                 .session = number});
        left -= !quick;
        in_burst -= !quick;
        now += run + value(in_burst > 0 ? think : away, part(random)) / p->gaps;
    }
}

static int unknown(const char *text, struct err *e)
{
    autobuf struct buf all = BUF_INIT(BUF_DEFAULT_MAX);
    for (size_t i = 0; i < COUNTOF(presets); i++)
        buf_add(&all, "%s%s", i ? ", " : "", presets[i].name);
    return err_set(e, ERR_INVALID, "unknown synthetic trace \"%.40s\"; use one of %s", text,
                   buf_str(&all));
}

int trace_synthetic(const char *text, uint64_t seed, struct trace *ret, struct err *e)
{
    size_t len = strcspn(text, ":"), cap = 0;
    const struct preset *p = NULL;
    for (size_t i = 0; i < COUNTOF(presets); i++)
        if (strlen(presets[i].name) == len && !strncmp(presets[i].name, text, len))
            p = &presets[i];
    if (!p)
        return unknown(text, e);
    int64_t sessions = p->sessions;
    if (text[len] &&
        (number_decimal(text + len + 1, strlen(text + len + 1), 1, SESSIONS_MAX, &sessions) < 0 ||
         sessions < 1))
        return err_set(e, ERR_INVALID, "%.60s: expected a number of sessions from 1 to %d", text,
                       SESSIONS_MAX);
    struct trace t = {0};
    for (uint32_t i = 0; i < sessions; i++) {
        uint64_t random = seed;
        random = trace_random(&random) + i; /* more sessions change none of the first ones */
        random = trace_random(&random);
        session(p, i, &random, &t, &cap);
    }
    trace_order(&t, 0, 0);
    *ret = t;
    return 0;
}
