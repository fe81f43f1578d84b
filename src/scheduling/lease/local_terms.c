/* Limits that change while the local scheduler runs, and what users have left of them. */
#include <math.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "device/usage.h"
#include "lease/allowance.h"
#include "lease/local.h"
#include "sched/groups.h"
#include "sched/users.h"

#define HOUR_US (3600.0 * SCHED_SECOND)

static struct users *users_of(struct local *local)
{
    return sched_users(local->sched, sys.mono_us());
}

static const char *name_of(struct local *local, uint32_t number)
{
    const char *name;
    json_t *value;
    json_object_foreach(local->users, name, value)
    {
        if (json_integer_value(value) == number)
            return name;
    }
    return "";
}

static const struct group_limit *find_configured_group(const struct local *local, const char *name)
{
    const struct group_limit *group;
    for (size_t i = 0; *name == '@' && (group = groups_at(local->groups, i)); i++)
        if (!strcmp(group->name, name + 1))
            return group;
    return NULL;
}

struct sched_limit lend_configured_limit(const struct lend *l, const char *name)
{
    const struct group_limit *group = find_configured_group(local_backend(l), name);
    if (group)
        return group->limit;
    return *name == '@' ? (struct sched_limit){.at_once.share = SCHED_WHOLE} : l->conf.limit;
}

int64_t lend_quota_period(struct lend *l, const char *name)
{
    struct local *local = local_backend(l);
    struct sched_limit limit = lend_configured_limit(l, name);
    if (json_object_get(local->terms, name))
        limit = *users_limit(users_of(local), local_user_number(local, name));
    return limit.hours_us ? limit.period_us : 0;
}

bool lend_counts_for(struct lend *l, const char *user, const char *name)
{
    struct local *local = local_backend(l);
    uint32_t number = local_user_number(local, user), wanted = local_user_number(local, name);
    for (uint32_t i = 0, n; (n = users_payer(users_of(local), number, i)) != SCHED_NONE; i++)
        if (n == wanted)
            return true;
    return false;
}

/* ---- changing terms ---- */

/* Also for users who have not connected, and are known only from the usage log. */
static bool is_charged_to(struct local *local, const char *user, const char *name)
{
    const struct group_limit *configured = find_configured_group(local, name);
    if (*name != '@')
        return !strcmp(user, name);
    return configured ? groups_of(local->groups, user) == configured : groups_has(user, name + 1);
}

/* The log as it was last read, because a new default limit recounts every user. */
struct logged_hours {
    int64_t period_us;
    struct usage sum;
};

static void recount_hours(struct local *local, const char *name, int64_t period_us,
                          struct logged_hours *logged)
{
    struct err e = {0};
    int64_t wall = sys.wall_us(), elapsed_us = (wall - MONDAY_US) % period_us;
    if (logged->period_us != period_us) {
        struct usage_query q = {.by = USAGE_USER, .from_us = wall - elapsed_us};
        usage_free(&logged->sum);
        logged->period_us = period_us;
        if (usage_sum(local->lend->conf.data, &q, &logged->sum, &e) < 0)
            log_warn("cannot read usage log; GPU-hours count from zero", "reason", e.msg, NULL);
    }
    double spent_us = 0;
    for (size_t i = 0; i < logged->sum.n; i++)
        if (is_charged_to(local, logged->sum.rows[i].key, name))
            spent_us += logged->sum.rows[i].devices * 1e6;
    for (uint32_t i = 0; i < local->nloans; i++) {
        const struct loan *loan = local->loans[i];
        if (loan && is_charged_to(local, loan->user, name))
            spent_us += fmin((double)loan_held(loan), (double)elapsed_us) * loan->need.devices *
                        loan_usage(loan).need.share / SCHED_WHOLE;
    }
    users_set_spent(users_of(local), local_user_number(local, name), spent_us);
}

static void set_groups(struct local *local, const struct lend_terms *terms)
{
    uint32_t numbers[TERMS_GROUPS_MAX], count = 0;
    const struct group_limit *configured = groups_of(local->groups, terms->name);
    if (configured) {
        autofree char *name = xasprintf("@%s", configured->name);
        numbers[count++] = local_user_number(local, name);
    }
    for (size_t i = 0; i < COUNTOF(terms->groups) && terms->groups[i]; i++)
        if (!find_configured_group(local, terms->groups[i]))
            numbers[count++] = local_user_number(local, terms->groups[i]);
    users_set_groups(users_of(local), local_user_number(local, terms->name), numbers, count);
}

void lend_set_terms(struct lend *l, const struct lend_terms *list, size_t count)
{
    struct local *local = local_backend(l);
    struct logged_hours logged = {0};
    for (const struct lend_terms *t = list; t < list + count; t++) {
        int64_t period_before_us = lend_quota_period(l, t->name);
        users_set_terms(users_of(local), local_user_number(local, t->name), &t->terms);
        json_set_str(local->terms, t->name, t->why_barred ? t->why_barred : "");
        if (*t->name != '@')
            set_groups(local, t);
        if (t->terms.limit.hours_us && t->terms.limit.period_us != period_before_us)
            recount_hours(local, t->name, t->terms.limit.period_us, &logged);
    }
    usage_free(&logged.sum);
    sched_reconsider(local->sched, sys.mono_us());
    local_demand_releases(local);
}

/* ---- requests ---- */

uint64_t local_permitted_devices(const struct lend *l, const struct loan *loan)
{
    struct local *local = local_backend(l);
    return users_devices(users_of(local), local_user_number(local, loan->user));
}

const char *local_why_barred(const struct lend *l, const struct loan *loan)
{
    return loan->need.devices ? json_get_str(local_backend(l)->terms, loan->user, "") : "";
}

const char *local_limiting_group(const struct lend *l, const struct loan *loan)
{
    struct local *local = local_backend(l);
    struct sched_need need = loan_reservation(loan);
    uint32_t number = users_limiting(users_of(local), local_user_number(local, loan->user), &need);
    const char *name = name_of(local, number);
    return name + (*name == '@');
}

int lend_check_limits(struct lend *l, const struct loan *loan, struct err *e)
{
    struct local *local = local_backend(l);
    struct sched_need need = loan_reservation(loan);
    return users_check(users_of(local), local_user_number(local, loan->user), &need, e);
}

bool lend_preempt(struct lend *l, struct loan *loan)
{
    return sched_preempt(local_backend(l)->sched, sys.mono_us(), local_record(loan)->cell);
}

/* Each gpu-mem= limit covers all kernels of its user or group, swapped out or not. */
uint64_t local_bytes_limit(struct local *local, const struct loan *loan)
{
    struct users *users = users_of(local);
    uint32_t user = local_record(loan)->user;
    uint64_t least = 0;
    for (uint32_t i = 0, payer; (payer = users_payer(users, user, i)) != SCHED_NONE; i++) {
        uint64_t limit = users_limit(users, payer)->gpu_memory, used = 0;
        if (!limit)
            continue;
        list_foreach_entry(const struct local_loan, other, &local->records, link) {
            for (uint32_t k = 0, n; (n = users_payer(users, other->user, k)) != SCHED_NONE; k++)
                used += n == payer && other->loan != loan ? other->loan->tenant.allocated : 0;
        }
        uint64_t left = used < limit ? limit - used : 1;
        if (!least || left < least)
            least = left;
    }
    return least;
}

/* ---- what is left ---- */

/* Figures are rounded, so that an allowance does not change while nothing is used. */
static void describe_hours(struct local *local, uint32_t number, json_t *entry)
{
    struct users_hours hours = users_hours(users_of(local), number);
    const struct sched_limit *limit = users_limit(users_of(local), number);
    double left_us = ceil(fmax(hours.left_us, 0) / 1e6) * 1e6;
    double stop_in_us = left_us / (hours.devices > 0 ? hours.devices : 1);
    int64_t minute = llround((double)(sys.wall_us() + hours.resets_us) / 60e6);
    json_object_set_new(entry, "gpu_hours", json_real((double)limit->hours_us / HOUR_US));
    json_object_set_new(entry, "gpu_hours_left",
                        json_real(fmin(left_us, (double)limit->hours_us) / HOUR_US));
    json_set_int(entry, "resets", minute * 60);
    if (!limit->requests_only && stop_in_us < (double)hours.resets_us)
        json_set_int(entry, "stop_in", (json_int_t)ceil(stop_in_us / 1e6));
}

static json_t *describe_limit(struct local *local, uint32_t number)
{
    char text[LIMIT_TEXT_MAX];
    struct sched_limit limit = *users_limit(users_of(local), number);
    json_t *entry = json_pack("{s:s,s:s}", "name", name_of(local, number), "limit",
                              sched_limit_text(&limit, text));
    if (limit.hours_us)
        describe_hours(local, number, entry);
    if (limit.no_gpus)
        json_set_bool(entry, "suspended", true);
    if (limit.no_gpus && !limit.requests_only)
        json_set_int(entry, "stop_in", 0);
    if (limit.at_once.devices)
        json_set_int(entry, "gpus", limit.at_once.devices);
    if (limit.at_once.memory && !limit.requests_only)
        json_set_int(entry, "memory_mib", limit.at_once.memory);
    return entry;
}

json_t *local_allowance(struct lend *l, const char *user)
{
    struct local *local = local_backend(l);
    if (!local->sched)
        return NULL;
    uint32_t number = local_user_number(local, user);
    json_t *limits = json_array();
    for (uint32_t i = 0, n; (n = users_payer(users_of(local), number, i)) != SCHED_NONE; i++)
        json_array_append_new(limits, describe_limit(local, n));
    return json_pack("{s:s,s:i,s:I,s:o}", "user", user, "priority",
                     (int)users_priority(users_of(local), number), "gpu_memory",
                     (json_int_t)users_gpu_memory(users_of(local), number), "limits", limits);
}

/* ---- fair share ---- */

json_t *lend_shares(struct lend *l)
{
    struct local *local = local_backend(l);
    json_t *shares = json_object(), *number;
    const char *name;
    json_object_foreach(local->users, name, number)
    {
        double share = users_use(users_of(local), (uint32_t)json_integer_value(number)).share;
        if (share > 0)
            json_object_set_new(shares, name, json_real(share));
    }
    return shares;
}

void lend_restore_shares(struct lend *l, const json_t *shares, int64_t age_us)
{
    struct local *local = local_backend(l);
    double decay = exp2(-fmax((double)age_us, 0) / fmax((double)l->conf.half_life_us, 1));
    const char *name;
    json_t *share;
    json_object_foreach((json_t *)shares, name, share)
    {
        uint32_t number = local_user_number(local, name);
        users_restore_share(users_of(local), number, fmin(json_number_value(share), 1) * decay);
    }
}
