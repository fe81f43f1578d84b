#include "pools/fabric/planner.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"

/* The order in which devices are chosen for a user. */
enum tier {
    TIER_OWN,      /* contributed by the user */
    TIER_RELEASED, /* last used by the user, whose kernel or data may still be on it */
    TIER_COMMON,   /* contributed by nobody */
    TIER_IN_USE,   /* attached for queued cells, or about to be released */
    TIER_BORROWED, /* contributed by another user */
    TIER_RECLAIM,  /* contributed by the user, and in another user's composition */
    TIER_NEVER
};

struct planner {
    const struct pool_table *table;
    const struct pool_quota *quota;
    const struct pool_request *request;
    struct pool_plan *plan;
    int64_t now_us;
    struct claim claim; /* of the composition being planned */
};

struct selection {
    bool chosen[POOL_DEVICES_MAX];
    int count[BLOCK_KINDS], total, cost, unused;
    enum pool_scope scope;
};

static bool is_automatic(const struct claim *claim)
{
    return !strcmp(claim->name, POOL_AUTOMATIC);
}

static bool holds_others_data(const struct planner *p, const struct pool_device *d)
{
    return pool_device_is_private(p->table, d) && strcmp(d->last_user, p->claim.user) != 0;
}

static enum tier rank_device(const struct planner *p, const struct pool_device *d)
{
    const struct claim *claim = &d->claim;
    bool is_own = !strcmp(d->owner, p->claim.user);
    bool is_movable = d->block.kind == BLOCK_GPU && d->block.state == BLOCK_ATTACHED &&
                      !d->in_doubt && !pool_device_in(d, p->claim.name);
    bool is_spare = is_movable && (claim->phase == CLAIM_RELEASING ||
                                   (claim->phase == CLAIM_ATTACHED && is_automatic(claim)));
    bool is_users = !strcmp(claim->user, p->claim.user);
    if (!pool_device_is_free(d) && !is_spare)
        return is_own && is_movable && claim->phase == CLAIM_ATTACHED && !is_users ? TIER_RECLAIM
                                                                                   : TIER_NEVER;
    if (is_own)
        return TIER_OWN;
    if (is_users || !strcmp(d->last_user, p->claim.user))
        return TIER_RELEASED;
    return *d->owner ? TIER_BORROWED : is_spare ? TIER_IN_USE : TIER_COMMON;
}

/* ---- quotas ---- */

static bool counts_against(const struct pool_device *d, const struct claim *claim, const char *user)
{
    /* A drive that stays mounted is still the user's; a releasing GPU is anybody's. */
    bool is_held = claim->phase == CLAIM_ATTACHED ||
                   (claim->phase == CLAIM_RELEASING && d->block.kind == BLOCK_NVME);
    return is_held && !is_automatic(claim) && !strcmp(claim->user, user) &&
           strcmp(d->owner, user) != 0;
}

/* How many more devices of this kind the user may have, after the steps planned so far. */
static int remaining_quota(const struct planner *p, const char *user, enum block_kind kind)
{
    int remaining = p->quota->most[kind];
    for (size_t i = 0; i < p->table->count; i++) {
        const struct pool_device *d = &p->table->devices[i];
        const struct pool_step *step = &p->plan->steps[i];
        remaining -= d->block.kind == kind && step->action != POOL_STEP_DETACH &&
                     counts_against(d, step->action ? &step->claim : &d->claim, user);
    }
    return remaining;
}

static int check_quotas(const struct planner *p, struct err *e)
{
    for (size_t i = 0; i < p->table->count; i++) {
        const struct pool_device *d = &p->table->devices[i];
        const struct pool_step *step = &p->plan->steps[i];
        bool is_added = step->action == POOL_STEP_ATTACH || step->action == POOL_STEP_MOVE;
        if (is_added && counts_against(d, &step->claim, step->claim.user) &&
            remaining_quota(p, step->claim.user, d->block.kind) < 0)
            return err_set(e, ERR_LIMIT, "%s would exceed the quota of %s=%d; name fewer devices",
                           step->claim.user, pool_kind_names[d->block.kind],
                           p->quota->most[d->block.kind]);
    }
    return 0;
}

/* ---- choosing devices ---- */

static bool share_scope(const struct pool_device *a, const struct pool_device *b,
                        enum pool_scope scope)
{
    if (scope == SCOPE_ANY || a == b)
        return true;
    if (scope == SCOPE_ZONE)
        return a->rack == b->rack && !strcmp(a->block.zone, b->block.zone);
    return a->rack == b->rack && *a->block.pcie_switch &&
           !strcmp(a->block.pcie_switch, b->block.pcie_switch);
}

/* Whether the devices near `anchor` form a group that is not tried through an earlier anchor, and
 * that contains the composition's present devices. */
static bool anchors_group(const struct planner *p, size_t anchor, enum pool_scope scope)
{
    const struct pool_device *devices = p->table->devices;
    for (size_t i = 0; i < p->table->count; i++) {
        bool is_near = share_scope(&devices[i], &devices[anchor], scope);
        if (is_near ? i < anchor : pool_device_in(&devices[i], p->claim.name))
            return false;
    }
    return true;
}

static bool matches_model(const struct pool_device *d, const char *model)
{
    return d->block.kind != BLOCK_GPU || strcasestr(d->block.model, model);
}

static struct selection select_in_group(const struct planner *p, const struct pool_selector *s,
                                        size_t anchor, enum pool_scope scope)
{
    const struct pool_device *devices = p->table->devices;
    struct selection found = {.scope = scope};
    int quota[BLOCK_KINDS];
    for (int kind = 0; kind < BLOCK_KINDS; kind++)
        quota[kind] = is_automatic(&p->claim)
                          ? POOL_DEVICES_MAX
                          : remaining_quota(p, p->claim.user, (enum block_kind)kind);
    for (int tier = 0; tier < TIER_NEVER; tier++)
        for (size_t i = 0; i < p->table->count; i++) {
            const struct pool_device *d = &devices[i];
            enum block_kind kind = d->block.kind;
            bool is_exempt = tier == TIER_OWN || tier == TIER_RECLAIM;
            if (!share_scope(d, &devices[anchor], scope) || (int)rank_device(p, d) != tier ||
                !matches_model(d, s->model) || holds_others_data(p, d))
                continue;
            if (found.count[kind] == s->count[kind] || (!is_exempt && quota[kind] <= 0)) {
                found.unused++;
                continue;
            }
            quota[kind] -= !is_exempt;
            found.chosen[i] = true;
            found.count[kind]++;
            found.total++;
            found.cost += tier;
        }
    return found;
}

/* More devices, then lower tiers, then a tighter scope, then the best fit, which keeps large groups
 * whole for later requests. */
static bool is_better(const struct selection *a, const struct selection *b)
{
    if (a->total != b->total)
        return a->total > b->total;
    if (a->cost != b->cost)
        return a->cost < b->cost;
    return a->scope != b->scope ? a->scope < b->scope : a->unused < b->unused;
}

/* The best selection, which may be incomplete. */
static struct selection select_devices(const struct planner *p, const struct pool_selector *s)
{
    struct selection best = {0};
    for (int scope = 0; scope <= (int)s->same; scope++)
        for (size_t anchor = 0; anchor < p->table->count; anchor++) {
            if (!anchors_group(p, anchor, (enum pool_scope)scope))
                continue;
            struct selection found = select_in_group(p, s, anchor, (enum pool_scope)scope);
            if (is_better(&found, &best))
                best = found;
        }
    return best;
}

static int count_requested(const struct pool_selector *s)
{
    return s->count[BLOCK_GPU] + s->count[BLOCK_NVME];
}

/* The variant that gets the most devices. Among equals, the one that relaxes the least. */
static struct pool_selector find_nearest(const struct planner *p, const struct pool_selector *s)
{
    struct pool_selector nearest = {.model = "", .same = SCOPE_ANY};
    for (int any_model = 0; any_model <= 1; any_model++)
        for (int same = (int)s->same; same <= SCOPE_ANY; same++) {
            struct pool_selector variant = *s;
            variant.model = any_model ? "" : s->model;
            variant.same = (enum pool_scope)same;
            struct selection found = select_devices(p, &variant);
            memcpy(variant.count, found.count, sizeof variant.count);
            if (found.total > count_requested(&nearest))
                nearest = variant;
        }
    return nearest;
}

static int refuse_selection(const struct planner *p, struct err *e)
{
    static const struct pool_quota unlimited = {{POOL_DEVICES_MAX, POOL_DEVICES_MAX}};
    const struct pool_selector *s = &p->request->selector;
    struct planner without_quota = *p;
    without_quota.quota = &unlimited;
    p->plan->nearest = find_nearest(p, s);
    autofree char *wanted = pool_selector_text(s);
    autofree char *nearest = pool_selector_text(&p->plan->nearest);
    return err_set(e, ERR_LIMIT, "cannot allocate %s: %s; %s%s", wanted,
                   select_devices(&without_quota, s).total == count_requested(s)
                       ? "it would exceed your quota"
                       : "too few matching devices are free",
                   *nearest ? "the nearest request that fits is " : "see reitos pool list",
                   nearest);
}

/* ---- steps ---- */

static void assign_device(const struct planner *p, size_t index)
{
    const struct pool_device *d = &p->table->devices[index];
    enum pool_action action = d->claim.phase ? POOL_STEP_MOVE : POOL_STEP_ATTACH;
    if (pool_device_in(d, p->claim.name))
        action = d->claim.expires_us == p->claim.expires_us ? POOL_STEP_NONE : POOL_STEP_UPDATE;
    p->plan->steps[index] = (struct pool_step){action, p->claim};
}

static void release_device(const struct planner *p, size_t index)
{
    struct pool_step *step = &p->plan->steps[index];
    assert(p->table->devices[index].claim.phase == CLAIM_ATTACHED);
    *step = (struct pool_step){POOL_STEP_DETACH, p->table->devices[index].claim};
    step->claim.phase = CLAIM_RELEASING;
}

static void release_composition(const struct planner *p, const char *name)
{
    for (size_t i = 0; i < p->table->count; i++)
        if (pool_device_in(&p->table->devices[i], name))
            release_device(p, i);
}

static int find_device(const struct planner *p, const json_t *id, struct err *e)
{
    int index = pool_table_find(p->table, json_string_value(id));
    if (index < 0)
        return err_set(e, ERR_NOT_FOUND, "the pool has no device %s; see reitos pool list",
                       json_string_value(id));
    return index;
}

static int assign_named_devices(const struct planner *p, const json_t *ids, struct err *e)
{
    json_foreach_item(id, ids) {
        int index = find_device(p, id, e);
        if (index < 0)
            return index;
        const struct pool_device *d = &p->table->devices[index];
        const struct pool_step *step = &p->plan->steps[index];
        if (step->claim.phase == CLAIM_ATTACHED)
            return err_set(e, ERR_INVALID, "%s is listed twice", d->id);
        if (step->action != POOL_STEP_DETACH && !pool_device_in(d, p->claim.name) &&
            rank_device(p, d) == TIER_NEVER)
            return err_set(e, ERR_LIMIT, "%s is not free (state: %s); see reitos pool list", d->id,
                           pool_device_state(d));
        if (holds_others_data(p, d) && !p->request->caller.is_admin)
            return err_set(e, ERR_LIMIT, "%s may hold data of %s; only root can hand it over",
                           d->id, d->last_user);
        assign_device(p, (size_t)index);
    }
    return 0;
}

static bool may_change(const struct planner *p, const char *user)
{
    return p->request->caller.is_admin || !strcmp(user, p->request->caller.user);
}

/* Sets p->claim to the existing composition of this name, or to a new one of `user`. */
static int open_composition(struct planner *p, const char *name, const char *user, int64_t ttl_us,
                            struct err *e)
{
    const struct claim *existing = pool_table_composition(p->table, name);
    p->claim = (struct claim){.phase = CLAIM_ATTACHED};
    snprintf(p->claim.name, sizeof p->claim.name, "%s", name);
    snprintf(p->claim.user, sizeof p->claim.user, "%s", user);
    if (p->request->bind)
        memcpy(p->claim.holder, p->request->caller.process, sizeof p->claim.holder);
    if (existing)
        p->claim = *existing;
    if (ttl_us)
        p->claim.expires_us = p->now_us + ttl_us;
    if (is_automatic(&p->claim) && !p->request->caller.is_admin)
        return err_set(e, ERR_DENIED, "the name " POOL_AUTOMATIC " is reserved for the broker");
    if (!may_change(p, p->claim.user))
        return err_set(e, ERR_DENIED, "%s belongs to %s; only that user or root can change it",
                       name, p->claim.user);
    return 0;
}

/* ---- verbs ---- */

static int plan_attach(const struct planner *p, struct err *e)
{
    const struct pool_request *r = p->request;
    struct selection found = select_devices(p, &r->selector);
    if (found.total < count_requested(&r->selector))
        return refuse_selection(p, e);
    int rc = assign_named_devices(p, r->devices, e);
    for (size_t i = 0; rc == 0 && i < p->table->count; i++)
        if (found.chosen[i] || pool_device_in(&p->table->devices[i], r->name))
            assign_device(p, i);
    return rc;
}

static int plan_detach(const struct planner *p, struct err *e)
{
    const struct pool_request *r = p->request;
    struct pool_selector missing = r->selector;
    json_foreach_item(device, r->devices) {
        int index = find_device(p, device, e);
        if (index < 0)
            return index;
        if (!pool_device_in(&p->table->devices[index], r->name))
            return err_set(e, ERR_NOT_FOUND, "%s is not a part of %s; see reitos pool list",
                           p->table->devices[index].id, r->name);
        release_device(p, (size_t)index);
    }
    for (size_t i = p->table->count; i-- > 0;) {
        const struct pool_device *d = &p->table->devices[i];
        if (pool_device_in(d, r->name) && missing.count[d->block.kind] &&
            matches_model(d, missing.model)) {
            missing.count[d->block.kind]--;
            release_device(p, i);
        }
    }
    if (count_requested(&missing))
        return err_set(e, ERR_NOT_FOUND, "%s has fewer such devices; see reitos pool list",
                       r->name);
    return 0;
}

/* With `assign` unset it releases the entry's present devices, so that any entry can take them. */
static int plan_snapshot_entry(struct planner *p, const json_t *entry, bool assign, struct err *e)
{
    const char *name = json_get_str(entry, "name", ""), *user = json_get_str(entry, "user", "");
    int64_t ttl_us;
    int rc = pool_ttl_parse(entry, &ttl_us, e);
    if (rc < 0)
        return rc;
    if (!*user || !p->request->caller.is_admin)
        user = p->request->caller.user;
    rc = open_composition(p, name, user, pool_table_composition(p->table, name) ? 0 : ttl_us, e);
    if (rc == 0 && assign)
        return assign_named_devices(p, json_object_get(entry, "devices"), e);
    if (rc == 0)
        release_composition(p, name);
    return rc;
}

static int plan_apply(struct planner *p, struct err *e)
{
    const json_t *entries = p->request->compositions;
    int rc = 0;
    for (size_t i = 0; p->request->prune && i < p->table->count; i++) {
        const struct claim *claim = &p->table->devices[i].claim;
        if (claim->phase == CLAIM_ATTACHED && !is_automatic(claim) && may_change(p, claim->user))
            release_device(p, i);
    }
    for (int assign = 0; assign <= 1; assign++)
        for (size_t i = 0; rc == 0 && i < json_array_size(entries); i++)
            rc = plan_snapshot_entry(p, json_array_get(entries, i), assign, e);
    return rc;
}

static int plan_composition(struct planner *p, struct err *e)
{
    const struct pool_request *r = p->request;
    bool exists = pool_table_composition(p->table, r->name) != NULL;
    if (exists && r->verb == POOL_COMPOSE)
        return err_set(e, ERR_EXISTS, "%s exists already; choose another name, or attach to it",
                       r->name);
    if (!exists && r->verb != POOL_COMPOSE)
        return err_set(e, ERR_NOT_FOUND, "there is no composition %s; see reitos pool list",
                       r->name);
    int rc = open_composition(p, r->name, r->caller.user, r->ttl_us, e);
    if (rc == 0 && r->verb == POOL_FREE)
        release_composition(p, r->name);
    else if (rc == 0)
        rc = r->verb == POOL_DETACH ? plan_detach(p, e) : plan_attach(p, e);
    return rc;
}

int pool_plan(const struct pool_table *table, const struct pool_quota *quota,
              const struct pool_request *request, int64_t now_us, struct pool_plan *plan,
              struct err *e)
{
    assert(request->verb >= POOL_COMPOSE && *request->caller.user);
    struct planner p = {
        .table = table, .quota = quota, .request = request, .plan = plan, .now_us = now_us};
    memset(plan, 0, sizeof *plan);
    plan->nearest = (struct pool_selector){.model = "", .same = SCOPE_ANY};
    int rc = request->verb == POOL_APPLY ? plan_apply(&p, e) : plan_composition(&p, e);
    return rc < 0 ? rc : check_quotas(&p, e);
}
