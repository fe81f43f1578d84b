#include "sched/users.h"

#include <assert.h>
#include <math.h>
#include <string.h>

#include "base/alloc.h"
#include "sched/need.h"

#define HOUR (3600.0 * SCHED_SECOND)
#define MINUTE (60.0 * SCHED_SECOND)
#define HEAVY 0x1p300

struct account {
    uint64_t devices, cores, memory; /* now; the first in thousandths */
    int64_t surcharge;               /* thousandths that are paid for beyond `devices` */
    double had, weight;              /* its share lately, times the weight that was right then */
    double spent;                    /* device-microseconds in the period */
    int64_t period, seen;            /* when each of them began or was */
};

struct user { /* or a group: what its users have counts for it, too */
    struct account here, elsewhere;
    const struct sched_limit *limit; /* a group's own; NULL: that of every user */
    struct sched_terms terms;
    bool has_terms;
    uint32_t groups[TERMS_GROUPS_MAX], ngroups;
    double ahead; /* what its cells want that come first in the queue */
    uint64_t pass;
};

void users_free(struct users *u)
{
    free(u->items);
}

void users_node(struct users *u, const struct sched_size *size)
{
    u->devices += size->devices;
    u->cores += size->cores;
    u->memory += size->memory;
}

/* 2 to the x, for x >= 0. The C library's may differ in its last digit from machine to machine, and
 * so would the order of cells. */
static double power(double x)
{
    double rest = (x - floor(x)) * M_LN2, term = 1, sum = 1;
    for (int i = 1; i < 18; i++)
        sum += term *= rest / i;
    return ldexp(sum, (int)x);
}

static void weigh_less(struct account *a, double weight)
{
    a->had /= weight;
    a->weight /= weight;
}

/* Instead of making less of all that was used, what is used from now on weighs more. */
void users_now(struct users *u, int64_t now)
{
    if (now == u->now && u->weight > 0)
        return;
    u->now = now;
    if (!u->half_life)
        return;
    if (u->weight == 0)
        u->since = now;
    u->weight = power(fmin((double)(now - u->since) / (double)u->half_life, 900));
    if (u->weight < HEAVY)
        return;
    for (uint32_t i = 0; i < u->n; i++) {
        weigh_less(&u->items[i].here, u->weight);
        weigh_less(&u->items[i].elsewhere, u->weight);
    }
    u->weight = 1;
    u->since = now;
}

static double part(uint64_t some, uint64_t all)
{
    return all ? (double)some / (double)all : 0;
}

/* Of what is scarcest for who has it (dominant resource fairness: Ghodsi et al., NSDI'11). */
static double dominant(const struct users *u, uint64_t devices, uint64_t cores, uint64_t memory)
{
    return fmax(part(devices, u->devices * SCHED_WHOLE),
                fmax(part(cores, u->cores), part(memory, u->memory)));
}

static const struct sched_limit *limit_of(const struct users *u, const struct user *w)
{
    if (w->has_terms)
        return &w->terms.limit;
    return w->limit ? w->limit : &u->limit;
}

/* When this one has begun. */
static int64_t period(const struct users *u, const struct sched_limit *l)
{
    if (!l->hours_us)
        return 0;
    int64_t into = (u->now - l->begin_us) % l->period_us;
    return u->now - (into < 0 ? into + l->period_us : into);
}

static uint64_t charged(const struct account *a)
{
    int64_t thousandths = (int64_t)a->devices + a->surcharge;
    return thousandths > 0 ? (uint64_t)thousandths : 0;
}

static void bring_up(const struct users *u, const struct sched_limit *l, struct account *w)
{
    if (u->half_life) {
        w->had += (u->weight - w->weight) * dominant(u, charged(w), w->cores, w->memory);
        w->weight = u->weight;
    }
    if (w->period != period(u, l)) {
        w->period = period(u, l);
        w->seen = w->seen > w->period ? w->seen : w->period;
        w->spent = 0;
    }
    w->spent += (double)charged(w) / SCHED_WHOLE * (double)(u->now - w->seen);
    w->seen = u->now;
}

/* The user with all accounts up to date. */
static struct user *user_at(struct users *u, uint32_t number)
{
    if (number >= u->n) {
        struct account none = {.weight = u->weight, .period = period(u, &u->limit), .seen = u->now};
        uint32_t n = 2 * number + 16;
        u->items = xrealloc(u->items, n * sizeof *u->items);
        for (; u->n < n; u->n++)
            u->items[u->n] = (struct user){.here = none, .elsewhere = none};
    }
    struct user *w = &u->items[number];
    bring_up(u, limit_of(u, w), &w->here);
    bring_up(u, limit_of(u, w), &w->elsewhere);
    return w;
}

/* For reading: one that has not been seen yet has nothing. */
static const struct user *peek(const struct users *u, uint32_t number)
{
    static const struct user nothing;
    return number < u->n ? &u->items[number] : &nothing;
}

uint32_t users_payer(const struct users *u, uint32_t user, uint32_t i)
{
    if (i == 0)
        return user;
    return i <= peek(u, user)->ngroups ? peek(u, user)->groups[i - 1] : SCHED_NONE;
}

/* Adds what the user holds to each of its groups, or with `sign` -1 removes it. */
static void count_for_groups(struct users *u, uint32_t user, int64_t sign)
{
    struct account held = user_at(u, user)->here;
    for (uint32_t i = 1, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        struct account *a = &user_at(u, n)->here;
        a->devices += (uint64_t)sign * held.devices;
        a->surcharge += sign * held.surcharge;
        a->cores += (uint64_t)sign * held.cores;
        a->memory += (uint64_t)sign * held.memory;
    }
}

void users_set_groups(struct users *u, uint32_t user, const uint32_t *groups, uint32_t count)
{
    assert(count <= TERMS_GROUPS_MAX);
    count_for_groups(u, user, -1);
    struct user *w = user_at(u, user);
    memcpy(w->groups, groups, count * sizeof *groups);
    w->ngroups = count;
    count_for_groups(u, user, 1);
}

void users_join(struct users *u, uint32_t user, uint32_t group, const struct sched_limit *limit)
{
    user_at(u, group)->limit = limit;
    users_set_groups(u, user, &group, 1);
}

void users_set_terms(struct users *u, uint32_t user, const struct sched_terms *terms)
{
    struct user *w = user_at(u, user);
    w->terms = *terms;
    w->terms.limit.begin_us = u->limit.begin_us;
    w->has_terms = u->has_terms = true;
}

void users_set_spent(struct users *u, uint32_t user, double device_us)
{
    user_at(u, user)->here.spent = device_us;
}

void users_restore_share(struct users *u, uint32_t user, double share)
{
    struct account *a = &user_at(u, user)->here;
    a->had = fmax(a->had, share * u->weight);
}

bool users_reserve(struct users *u, uint32_t device, uint32_t user)
{
    assert(device < SCHED_DEVICES);
    uint64_t bit = 1ULL << device;
    uint32_t before = u->reserved & bit ? u->owners[device] : SCHED_NONE;
    u->reserved = user == SCHED_NONE ? u->reserved & ~bit : u->reserved | bit;
    u->owners[device] = user;
    return user != before;
}

uint64_t users_devices(const struct users *u, uint32_t user)
{
    uint64_t barred = peek(u, user)->terms.barred;
    for (uint64_t rest = u->reserved; rest; rest &= rest - 1)
        if (u->owners[__builtin_ctzll(rest)] != user)
            barred |= rest & -rest;
    return ~barred;
}

int32_t users_priority(const struct users *u, uint32_t user)
{
    return peek(u, user)->terms.priority;
}

const struct sched_limit *users_limit(const struct users *u, uint32_t user)
{
    return limit_of(u, peek(u, user));
}

uint64_t users_gpu_memory(const struct users *u, uint32_t user)
{
    uint64_t least = 0;
    for (uint32_t i = 0, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        uint64_t bytes = users_limit(u, n)->gpu_memory;
        if (bytes && (!least || bytes < least))
            least = bytes;
    }
    return least;
}

struct users_hours users_hours(struct users *u, uint32_t user)
{
    const struct user *w = user_at(u, user);
    const struct sched_limit *l = limit_of(u, w);
    assert(l->hours_us);
    return (struct users_hours){.left_us = (double)l->hours_us - w->here.spent - w->elsewhere.spent,
                                .devices = (double)(charged(&w->here) + w->elsewhere.devices) /
                                           SCHED_WHOLE,
                                .resets_us = w->here.period + l->period_us - u->now};
}

struct sched_use users_use(struct users *u, uint32_t user)
{
    const struct account *a = &user_at(u, user)->here;
    return (struct sched_use){.devices = a->devices,
                              .cores = a->cores,
                              .memory = a->memory,
                              .share = u->half_life ? a->had / u->weight : 0,
                              .device_us = a->spent};
}

void users_elsewhere(struct users *u, uint32_t user, const struct sched_use *use)
{
    struct account *a = &user_at(u, user)->elsewhere;
    a->devices = use->devices;
    a->cores = use->cores;
    a->memory = use->memory;
    a->had = use->share * u->weight;
    a->spent = use->device_us;
}

void users_had(struct users *u, uint32_t user, int64_t device_us)
{
    user_at(u, user)->here.spent += (double)device_us;
}

void users_charge(struct users *u, uint32_t user, uint32_t devices, int64_t us)
{
    for (uint32_t i = 0, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        struct account *w = &user_at(u, n)->here;
        w->spent += (double)devices * (double)us;
        if (u->half_life)
            w->had +=
                (u->weight - u->weight / power(fmin((double)us / (double)u->half_life, 900))) *
                dominant(u, (uint64_t)devices * SCHED_WHOLE, 0, 0);
    }
}

void users_take(struct users *u, uint32_t user, const struct sched_need *need)
{
    for (uint32_t i = 0, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        struct account *w = &user_at(u, n)->here;
        w->devices += need->devices * need->share;
        w->cores += need->cores;
        w->memory += need->memory;
    }
}

void users_give(struct users *u, uint32_t user, const struct sched_need *need)
{
    for (uint32_t i = 0, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        struct account *w = &user_at(u, n)->here;
        w->devices -= need->devices * need->share;
        w->cores -= need->cores;
        w->memory -= need->memory;
    }
}

void users_surcharge(struct users *u, uint32_t user, int32_t thousandths)
{
    for (uint32_t i = 0, n; thousandths && (n = users_payer(u, user, i)) != SCHED_NONE; i++)
        user_at(u, n)->here.surcharge += thousandths;
}

void users_pass(struct users *u)
{
    u->pass++;
}

/* What a user has now counts as if it had been there for a minute already, and so does what its
 * cells want that are before this one. Else, of two who have used nothing yet, the one with ten
 * cells would get all devices. */
double users_share(struct users *u, uint32_t user, const struct sched_need *need)
{
    struct user *w = user_at(u, user);
    const struct account *a = &w->here, *b = &w->elsewhere;
    if (w->pass != u->pass) {
        w->pass = u->pass;
        w->ahead = dominant(u, a->devices + b->devices, a->cores + b->cores, a->memory + b->memory);
    }
    double share =
        (a->had + b->had) / u->weight + w->ahead * (MINUTE * M_LN2 / (double)u->half_life);
    w->ahead += dominant(u, need->devices * need->share, need->cores, need->memory);
    return share;
}

static bool within(uint64_t has, uint64_t wants, uint64_t most)
{
    return !most || !wants || has + wants <= most;
}

static bool may(const struct sched_limit *l, const struct user *w, const struct sched_need *need)
{
    const struct account *a = &w->here, *b = &w->elsewhere;
    const struct sched_need *most = &l->at_once;
    if (l->no_gpus && need->devices)
        return false;
    return within(a->devices + b->devices, need->devices * need->share,
                  most->devices * most->share) &&
           within(a->cores + b->cores, need->cores, most->cores) &&
           within(a->memory + b->memory, need->memory, most->memory);
}

uint32_t users_limiting(const struct users *u, uint32_t user, const struct sched_need *need)
{
    for (uint32_t i = 0, n; (n = users_payer(u, user, i)) != SCHED_NONE; i++)
        if (!may(users_limit(u, n), peek(u, n), need))
            return n;
    return SCHED_NONE;
}

enum sched_whose users_beyond(const struct users *u, uint32_t user, const struct sched_need *need)
{
    uint32_t number = users_limiting(u, user, need);
    if (number == SCHED_NONE)
        return SCHED_NOBODYS;
    return number == user ? SCHED_USERS : SCHED_GROUPS;
}

/* Who has a limit, and the option that sets it. */
struct whose {
    const char *who, *option;
};
static const struct whose of_user = {"one user", "user-limit"},
                          of_group = {"the group of this user", "group-limit"};

static int check_ever(const struct sched_limit *l, const struct whose *whose,
                      const struct sched_need *need, struct err *e)
{
    static const struct user nothing;
    char wanted[NEED_TEXT_MAX], most[NEED_TEXT_MAX];
    if (may(l, &nothing, need))
        return 0;
    if (l->no_gpus && need->devices)
        return err_set(e, ERR_LIMIT,
                       "GPU use is suspended for %s (gpu=0); ask the administrator. CPU cells "
                       "still run",
                       whose == &of_user ? "this user" : whose->who);
    return err_set(e, ERR_LIMIT, "%s is more than %s may have at once here: %s (%s)",
                   need_text(need, wanted), whose->who, need_text(&l->at_once, most),
                   whose->option);
}

int users_ever(const struct users *u, const struct sched_need *need, struct err *e)
{
    return u->has_terms ? 0 : check_ever(&u->limit, &of_user, need, e);
}

static int check_hours(const struct users *u, const struct user *w, const struct whose *whose,
                       struct err *e)
{
    const struct sched_limit *l = limit_of(u, w);
    double spent = w->here.spent + w->elsewhere.spent;
    if (!l->hours_us || spent < (double)l->hours_us)
        return 0;
    return err_set(e, ERR_LIMIT,
                   "the GPU-hours are used up: %.1f of the %.1f that %s may have in %.1f hours "
                   "(%s). The quota resets in %.1f hours; CPU cells still run",
                   spent / HOUR, (double)l->hours_us / HOUR, whose->who,
                   (double)l->period_us / HOUR, whose->option,
                   (double)(w->here.period + l->period_us - u->now) / HOUR);
}

int users_check(struct users *u, uint32_t user, const struct sched_need *need, struct err *e)
{
    const struct whose *whose = &of_user;
    int rc = 0;
    for (uint32_t i = 0, n; rc == 0 && (n = users_payer(u, user, i)) != SCHED_NONE; i++) {
        const struct user *w = user_at(u, n);
        rc = check_ever(limit_of(u, w), whose, need, e);
        if (rc == 0 && need->devices)
            rc = check_hours(u, w, whose, e);
        whose = &of_group;
    }
    return rc;
}
