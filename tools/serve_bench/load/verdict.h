/* Decides whether a finished run shows, with 95% confidence, that an SLA is met or violated.
 * docs/tools/serve-bench.md states the tests. Pure; any thread. */
#ifndef REITOS_SERVING_VERDICT_H
#define REITOS_SERVING_VERDICT_H

#include "serve_bench/load/schedule.h"

/* A run is cut into this many batches, after a warm-up of the length of one batch. */
#define VERDICT_BATCHES 10

struct sla {
    int64_t latency_us;     /* of the whole response; 0: no limit */
    double percentile;      /* between 0 and 100, exclusive */
    int64_t first_token_us; /* 0: no limit. At least one limit is set. */
};

/* The moments of a response that an SLA can limit. */
enum milestone { MILESTONE_COMPLETE, MILESTONE_FIRST_TOKEN, MILESTONES };

enum verdict { VERDICT_MET, VERDICT_INCONCLUSIVE, VERDICT_VIOLATED };

/* Of a model's successful requests. Each is 0 if unknown. */
struct token_summary {
    int64_t first_us, between_us; /* at the SLA's percentile */
    double input, output;         /* per request */
    bool is_estimate;
};

struct run_summary {
    struct load load;
    enum verdict verdict;                   /* the worst of all models */
    int64_t latency_us[SERVING_MODELS_MAX]; /* at the SLA's percentile, of successful requests */
    size_t sent, failed;                    /* including the warm-up */
    size_t late;                            /* failed or slower than the SLA; without the warm-up */
    struct token_summary tokens[SERVING_MODELS_MAX];
    int64_t lag_p99_us;
    bool backlog_growing;
    bool generator_saturated; /* it fell behind its schedule, so the server is not to blame */
};

/* The share of requests that may be late. */
double sla_allowed_share(const struct sla *sla);
/* INT32_MAX, which no delay exceeds, if there is no limit. */
int64_t sla_limit_us(const struct sla *sla, enum milestone milestone);
/* From the due time; negative if it has failed or is not there yet. A response without a streamed
 * token reaches both milestones at its end. */
int32_t request_delay_us(const struct request *r, enum milestone milestone);
/* Whether a request has no successful response, or one that exceeded a limit. */
bool sla_is_late(const struct sla *sla, const struct request *r);
/* P(X <= k) for X ~ Binomial(n, p). */
double binomial_cdf(size_t k, size_t n, double p);
void verdict_assess(const struct schedule *s, const struct sla *sla, struct run_summary *ret);
const char *verdict_name(enum verdict verdict);

#endif
