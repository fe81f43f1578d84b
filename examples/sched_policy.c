/* Compares a custom policy with first come, first served, using only libreitos-sched.
 *
 *     cc sched_policy.c $(pkg-config --cflags --libs reitos-sched) -o sched_policy
 *     ./sched_policy 0:60 1:600 2:5      jobs for one GPU, as ARRIVAL:DURATION in seconds
 *
 * Prints the seconds that each job waits under each policy. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include <sched/policy.h>

#define JOBS_MAX 1000
#define SECONDS_MAX 1e6

/* The waiting cell with the lowest rank starts next. Times are in microseconds. */
static double rank_job(const struct sched_conf *conf, const struct cell *c, int64_t now)
{
    (void)conf, (void)now;
    return (double)c->length;
}

static const struct sched_policy custom_policy = {
    .name = "custom",
    .rank = rank_job,
    .changes = true, /* allows the rank to depend on `now` */
    .replicas = 1,
};

struct job {
    int64_t arrival, duration, wait;
    uint32_t kernel;
};

/* The callback must not call the scheduler, so it leaves the action for the event loop. */
static void record_start(void *pending, const struct sched_action *action)
{
    assert(action->act == SCHED_START); /* neither policy pauses cells */
    *(struct sched_action *)pending = *action;
}

static int simulate(const struct sched_policy *policy, struct job *jobs, int count, struct err *e)
{
    const struct sched_need one_gpu = {.devices = 1, .share = SCHED_WHOLE};
    struct sched_conf conf = sched_defaults(policy);
    conf.patience_us = SCHED_EVER; /* no starvation guard: the rank alone decides */
    struct sched_action start = {.kernel = SCHED_NONE};
    struct sched *s = sched_new(&conf, record_start, &start);
    sched_node(s, 0, &(struct sched_size){.devices = 1});

    int64_t finish = SCHED_EVER, result = 0;
    for (int arrived = 0; result >= 0 && (arrived < count || finish != SCHED_EVER);) {
        int64_t now = finish;
        if (arrived < count && jobs[arrived].arrival <= finish) {
            struct job *job = &jobs[arrived++];
            now = job->arrival;
            job->kernel = sched_kernel(s, now, 0);
            result = sched_submit(s, now, job->kernel, &one_gpu, job->duration, e);
        } else {
            finish = SCHED_EVER;
            sched_ended(s, now, start.cell);
        }
        for (int i = 0; i < arrived; i++) {
            if (jobs[i].kernel != start.kernel)
                continue;
            start.kernel = SCHED_NONE;
            sched_began(s, now, start.cell);
            jobs[i].wait = now - jobs[i].arrival;
            finish = now + jobs[i].duration;
        }
    }
    sched_free(s);
    return result < 0 ? (int)result : 0;
}

static bool parse_job(const char *text, struct job *job)
{
    char *end;
    double arrival = strtod(text, &end);
    double duration = *end == ':' ? strtod(end + 1, &end) : 0;
    if (*end || !(arrival >= 0 && duration > 0 && arrival + duration <= SECONDS_MAX))
        return false;
    job->arrival = (int64_t)(arrival * SCHED_SECOND);
    job->duration = (int64_t)(duration * SCHED_SECOND);
    return true;
}

int main(int argc, char **argv)
{
    static struct job jobs[JOBS_MAX];
    int count = argc - 1;
    bool valid = count > 0 && count <= JOBS_MAX;
    for (int i = 0; valid && i < count; i++)
        valid =
            parse_job(argv[i + 1], &jobs[i]) && (i == 0 || jobs[i].arrival >= jobs[i - 1].arrival);
    if (!valid) {
        fprintf(stderr, "usage: sched_policy ARRIVAL:DURATION... (up to %d, by arrival)\n",
                JOBS_MAX);
        return 2;
    }
    const struct sched_policy *policies[] = {sched_policy("on-demand"), &custom_policy};
    for (int p = 0; p < 2; p++) {
        struct err e = {0};
        if (simulate(policies[p], jobs, count, &e) < 0) {
            fprintf(stderr, "%s\n", e.msg);
            return 1;
        }
        printf("%s", sched_policy_name(policies[p]));
        for (int i = 0; i < count; i++)
            printf(" %g", (double)jobs[i].wait / SCHED_SECOND);
        putchar('\n');
    }
    return 0;
}
