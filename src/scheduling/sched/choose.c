/* Policies by their names, as users write them. */
#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/formats/number.h"
#include "sched/policy.h"

#define MINUTE (60 * SCHED_SECOND)
#define DAY (1440 * MINUTE)

static const struct sched_policy *const policies[] = {
    &sched_reserve,    &sched_cull, &sched_batch,  &sched_on_demand, &sched_fair_share,
    &sched_replicated, &sched_las,  &sched_oracle, &sched_guarantee, NULL};

const struct sched_policy *const *sched_policies(void)
{
    return policies;
}

const struct sched_policy *sched_policy(const char *name)
{
    for (size_t i = 0; policies[i]; i++)
        if (!strcmp(policies[i]->name, name))
            return policies[i];
    return NULL;
}

const char *sched_policy_name(const struct sched_policy *p)
{
    return p->name;
}

enum sched_stage sched_policy_stage(const struct sched_policy *p)
{
    return p->stage;
}

/* How long others may pass a cell: for ever where idle kernels hold devices, since nobody knows
 * when they give them back; for a day where long cells give way to short ones, since these wait for
 * hours by design. */
struct sched_conf sched_defaults(const struct sched_policy *p)
{
    return (struct sched_conf){.policy = p,
                               .hold_us = p->hold_us,
                               .threshold_us = p->threshold_us,
                               .half_life_us = p->half_life_us,
                               .patience_us = p->holds     ? SCHED_EVER
                                              : p->remains ? DAY
                                                           : 60 * MINUTE,
                               .replicas = p->replicas,
                               .guarantee = p->param == PARAM_GUARANTEE,
                               .spare = p->spare};
}

struct sched_conf sched_machine(const struct sched_policy *p, int64_t long_us)
{
    struct sched_conf conf = sched_defaults(p);
    conf.spare = 0;
    conf.stays = true;
    conf.threshold_us = long_us;
    return conf;
}

static int unknown(const char *name, struct err *e)
{
    autobuf struct buf all = BUF_INIT(BUF_DEFAULT_MAX);
    for (size_t i = 0; policies[i]; i++)
        buf_add(&all, "%s%s", i ? ", " : "", policies[i]->name);
    return err_set(e, ERR_INVALID, "there is no policy \"%.40s\"; there are %s, interactive", name,
                   buf_str(&all));
}

static int set_time(const char *name, const char *text, int64_t *ret, struct err *e)
{
    int64_t us;
    if (number_time(text, &us) < 0 || us < SCHED_SECOND || us > 30 * DAY)
        return err_set(e, ERR_INVALID, "%s:%.40s: expected a time from 1s to 30d, such as %s:30m",
                       name, text, name);
    *ret = us;
    return 0;
}

static int set_replicas(const char *name, const char *text, uint32_t *ret, struct err *e)
{
    int64_t n;
    if (number_decimal(text, strlen(text), 1, REPLICAS_MAX, &n) < 0 || n < 1)
        return err_set(e, ERR_INVALID, "%s:%.40s: expected a number of nodes from 1 to %d", name,
                       text, REPLICAS_MAX);
    *ret = (uint32_t)n;
    return 0;
}

static int set_guarantee(const char *name, const char *text, uint16_t *ret, struct err *e)
{
    int64_t n;
    if (number_decimal(text, strlen(text), 1, UINT16_MAX, &n) < 0 || n < 1)
        return err_set(e, ERR_INVALID, "%s:%.40s: expected a number of GPUs from 1 to %d", name,
                       text, UINT16_MAX);
    *ret = (uint16_t)n;
    return 0;
}

static int choose_policy(const char *text, struct sched_conf *ret, struct err *e)
{
    size_t len = strcspn(text, ":");
    autofree char *name = xstrndup(text, len);
    const struct sched_policy *p = sched_policy(name);
    if (!p)
        return unknown(name, e);
    struct sched_conf conf = sched_defaults(p);
    int rc = 0;
    if (text[len] && p->param == PARAM_HOLD)
        rc = set_time(name, text + len + 1, &conf.hold_us, e);
    else if (text[len] && p->param == PARAM_THRESHOLD)
        rc = set_time(name, text + len + 1, &conf.threshold_us, e);
    else if (text[len] && p->param == PARAM_HALF_LIFE)
        rc = set_time(name, text + len + 1, &conf.half_life_us, e);
    else if (text[len] && p->param == PARAM_REPLICAS)
        rc = set_replicas(name, text + len + 1, &conf.replicas, e);
    else if (text[len] && p->param == PARAM_GUARANTEE)
        rc = set_guarantee(name, text + len + 1, &conf.guarantee, e);
    else if (text[len])
        rc = err_set(e, ERR_INVALID, "%.40s: %s takes no parameter", text, name);
    if (rc == 0)
        *ret = conf;
    return rc;
}

int sched_choose(const char *text, struct sched_conf *ret, struct err *e)
{
    static const char suffix[] = "+preempt";
    if (!strcmp(text, "interactive"))
        text = "fair-share+preempt";
    const char *preempt = strstr(text, suffix);
    if (!preempt)
        return choose_policy(text, ret, e);
    autofree char *policy = xstrndup(text, (size_t)(preempt - text));
    const char *parameter = preempt + strlen(suffix);
    struct sched_conf conf = {0};
    int rc = choose_policy(policy, &conf, e);
    if (rc < 0)
        return rc;
    if (conf.policy->holds)
        return err_set(e, ERR_INVALID, "%s keeps devices between cells, so it cannot preempt",
                       conf.policy->name);
    conf.quantum_us = SCHED_QUANTUM_US;
    if (*parameter && *parameter != ':')
        return err_set(e, ERR_INVALID, "%.40s: expected +preempt or +preempt:TIME", preempt);
    if (*parameter && (rc = set_time(suffix, parameter + 1, &conf.quantum_us, e)) < 0)
        return rc;
    *ret = conf;
    return 0;
}

double rank_submitted(const struct sched_conf *conf, const struct cell *c, int64_t now)
{
    (void)conf, (void)now;
    return (double)c->submitted;
}
