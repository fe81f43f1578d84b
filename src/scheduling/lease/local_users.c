/* The users and groups that the local scheduler knows, and their usage here and on other nodes. */
#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/usage.h"
#include "lease/local.h"
#include "sched/groups.h"

#define USERS_MAX 64 /* reported to other nodes: current holders, then the heaviest users */

static uint32_t number_of(struct local *local, const char *name)
{
    json_int_t n = json_get_int(local->users, name, -1);
    if (n < 0)
        json_set_int(local->users, name, n = json_object_size(local->users));
    return (uint32_t)n;
}

/* Groups are among the users, with an @ before their name. */
static uint32_t group_number(struct local *local, const struct group_limit *g)
{
    autofree char *name = xasprintf("@%s", g->name);
    return number_of(local, name);
}

uint32_t local_user_number(struct local *local, const char *name)
{
    int fresh = !json_object_get(local->users, name);
    uint32_t n = number_of(local, name);
    const struct group_limit *g = fresh && *name != '@' ? groups_of(local->groups, name) : NULL;
    if (g)
        sched_join(local->sched, sys.mono_us(), n, group_number(local, g), &g->limit);
    return n;
}

/* Reads from the usage log what each user, or this group, has used in the current period. */
static void restore_hours(struct local *local, const struct sched_limit *limit,
                          const struct group_limit *g)
{
    struct err e = {0};
    struct usage sum;
    int64_t wall = sys.wall_us();
    if (!local->lend->conf.data || !limit->hours_us)
        return;
    struct usage_query q = {.by = USAGE_USER,
                            .from_us = wall - (wall - MONDAY_US) % limit->period_us};
    if (usage_sum(local->lend->conf.data, &q, &sum, &e) < 0) {
        log_warn("cannot read usage log; GPU-hour counters reset to zero", "reason", e.msg, NULL);
        return;
    }
    for (size_t i = 0; i < sum.n; i++)
        if (!g || groups_of(local->groups, sum.rows[i].key) == g)
            sched_had(local->sched, sys.mono_us(),
                      g ? group_number(local, g) : local_user_number(local, sum.rows[i].key),
                      (int64_t)(sum.rows[i].devices * 1e6));
    usage_free(&sum);
}

/* Quotas must survive a restart of this process. */
void local_restore_hours(struct local *local)
{
    const struct group_limit *g;
    restore_hours(local, &local->lend->conf.limit, NULL);
    for (size_t i = 0; (g = groups_at(local->groups, i)); i++)
        restore_hours(local, &g->limit, g);
}

struct ranked_user {
    const char *name;
    struct sched_use use;
    double rank;
};

static int by_rank(const void *a, const void *b)
{
    double x = ((const struct ranked_user *)a)->rank, y = ((const struct ranked_user *)b)->rank;
    return (x < y) - (x > y);
}

json_t *local_users_model(struct local *local)
{
    json_t *model = json_object(), *number;
    const char *name;
    autofree struct ranked_user *all = xcalloc(json_object_size(local->users) + 1, sizeof *all);
    size_t n = 0;
    json_object_foreach(local->users, name, number)
    {
        struct sched_use u =
            sched_use(local->sched, sys.mono_us(), (uint32_t)json_integer_value(number));
        double had = u.share + u.device_us / (double)INT64_MAX;
        bool has = u.devices || u.cores || u.memory;
        if (has || had > 0)
            all[n++] = (struct ranked_user){name, u, had + has};
    }
    qsort(all, n, sizeof *all, by_rank);
    for (size_t i = 0; i < n && i < USERS_MAX; i++) {
        const struct sched_use *u = &all[i].use;
        json_object_set_new(model, all[i].name,
                            json_pack("[I,I,I,f,f]", (json_int_t)u->devices, (json_int_t)u->cores,
                                      (json_int_t)u->memory, u->share, u->device_us));
    }
    return model;
}

void local_elsewhere(struct lend *l, const json_t *users)
{
    struct local *local = local_backend(l);
    const char *name;
    json_t *number;
    if (!local->sched)
        return;
    for (void *i = json_object_iter((json_t *)users); i;
         i = json_object_iter_next((json_t *)users, i))
        local_user_number(local, json_object_iter_key(i));
    json_object_foreach(local->users, name, number)
    {
        const json_t *v = json_object_get(users, name); /* NULL: nothing any more */
        struct sched_use u = {
            .devices = (uint64_t)json_integer_value(json_array_get(v, 0)),
            .cores = (uint64_t)json_integer_value(json_array_get(v, 1)),
            .memory = (uint64_t)json_integer_value(json_array_get(v, 2)),
            .share = json_number_value(json_array_get(v, 3)),
            .device_us = json_number_value(json_array_get(v, 4)),
        };
        sched_elsewhere(local->sched, sys.mono_us(), (uint32_t)json_integer_value(number), &u);
    }
    local_demand_releases(local);
}
