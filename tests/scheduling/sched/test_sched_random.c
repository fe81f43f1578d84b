/* sched: anything that can happen, against books of our own. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four above first */
#include <cmocka.h>
#include <string.h>

#include "base/alloc.h"
#include "sched/need.h"
#include "sched/suspension.h"

#define MINUTE (60 * SCHED_SECOND)

#define NODES 12
#define KERNELS 60
#define STEPS 150000
#define USERS 4
#define LIMITED 1001

enum life { GONE, IDLE, WAITS, STARTS, RUNS, PAUSES, SUSPENDS };

struct player { /* a kernel and its cell */
    enum life life;
    uint32_t kernel, cell;
    struct sched_need need;
    int64_t submitted, began, served;
    bool paused;
    /* what it has, with or without a cell */
    bool has, watched;
    struct sched_need holds;
    uint32_t node;
    uint64_t devices;
    /* its process is on these, without a cell */
    uint64_t left;
    uint32_t left_share, left_node;
};

struct game {
    struct sched *s;
    const struct sched_policy *policy;
    struct sched_conf conf;
    struct sched_size sizes[NODES];
    uint64_t withheld[NODES];
    uint32_t left[NODES][SCHED_DEVICES], cores[NODES], memory[NODES];
    uint32_t users[USERS];                    /* thousandths of devices that they have */
    struct player players[KERNELS], *watched; /* the latter: has waited for too long */
    uint32_t watched_cell, nwatched;
    bool holds; /* the policy lets idle kernels keep devices */
    int64_t now;
    uint64_t random, hash, starts, suspensions;
    double held;
};

static uint32_t draw(struct game *g, uint32_t n)
{
    g->random = g->random * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)(g->random >> 33) % n;
}

static void check(bool ok, const struct game *g, const char *what)
{
    if (!ok)
        fail_msg("%s: %s, after %llu starts", sched_policy_name(g->policy), what,
                 (unsigned long long)g->starts);
}

static void give(struct game *g, struct player *p)
{
    for (uint32_t i = 0; i < SCHED_DEVICES; i++)
        if (p->devices >> i & 1)
            g->left[p->node][i] += p->holds.share;
    g->users[(p - g->players) % USERS] -= p->holds.devices * p->holds.share;
    g->cores[p->node] += p->holds.cores;
    g->memory[p->node] += p->holds.memory;
    p->has = false;
}

static void leave(struct game *g, struct player *p)
{
    for (uint64_t left = p->left; left; left &= left - 1)
        g->left[p->left_node][__builtin_ctzll(left)] += p->left_share;
    p->left = 0;
}

static void stay(struct game *g, struct player *p, uint64_t devices, uint32_t share)
{
    if (p->left) {
        share = share < p->left_share ? share : p->left_share;
        devices |= p->left;
        leave(g, p);
    }
    for (uint64_t left = devices; left; left &= left - 1) {
        uint32_t *its = &g->left[p->left_node][__builtin_ctzll(left)];
        check(*its >= share, g, "others have devices on which a process is");
        *its -= share;
    }
    p->left = devices;
    p->left_share = share;
}

static void take(struct game *g, struct player *p, const struct sched_action *a)
{
    const struct sched_need *n = &p->need;
    check(a->node < NODES, g, "no such node");
    check((uint32_t)__builtin_popcountll(a->devices) == n->devices, g,
          "not all devices, or too many");
    check(g->cores[a->node] >= n->cores && g->memory[a->node] >= n->memory, g,
          "more than a node has");
    for (uint32_t i = 0; i < SCHED_DEVICES; i++)
        if (a->devices >> i & 1) {
            check(g->left[a->node][i] >= n->share, g, "a device is given twice");
            g->left[a->node][i] -= n->share;
        }
    uint32_t *its = &g->users[(p - g->players) % USERS];
    *its += n->devices * n->share;
    check(!g->conf.limit.at_once.devices || *its <= g->conf.limit.at_once.devices * SCHED_WHOLE, g,
          "a user has more than the limit");
    g->cores[a->node] -= n->cores;
    g->memory[a->node] -= n->memory;
    p->has = true;
    p->watched = false;
    p->holds = *n;
    p->node = a->node;
    p->devices = a->devices;
}

/* Some node could meet the need, with what is not withheld. */
static bool is_possible(const struct game *g, const struct sched_need *need)
{
    for (uint32_t i = 0; i < NODES; i++)
        if (g->sizes[i].devices - (uint32_t)__builtin_popcountll(g->withheld[i]) >= need->devices &&
            g->sizes[i].cores >= need->cores && g->sizes[i].memory >= need->memory)
            return true;
    return false;
}

/* Cells start in the order of submission, if they fit. */
static bool in_turn(const struct game *g)
{
    const char *name = sched_policy_name(g->policy);
    return !g->conf.limit.at_once.devices && strcmp(name, "las") != 0 &&
           strcmp(name, "fair-share") != 0 && strcmp(name, "oracle") != 0 &&
           strcmp(name, "guarantee") != 0;
}

/* Where the order is that of submission: once the first has waited for too long, it starts at the
 * latest when all that run now have ended, however many come meanwhile. */
static void check_patience(struct game *g)
{
    struct player *first = NULL;
    uint32_t there = 0;
    if (!in_turn(g))
        return;
    for (size_t i = 0; i < KERNELS; i++) {
        struct player *p = &g->players[i];
        there += p->has && p->watched;
        if (p->life == WAITS && (!first || p->submitted < first->submitted))
            first = p;
    }
    if (first && first == g->watched && first->cell == g->watched_cell) {
        check(there > 0, g, "a cell starves");
        return;
    }
    g->watched = NULL;
    if (!first || g->now - first->submitted <= g->conf.patience_us || !is_possible(g, &first->need))
        return;
    g->watched = first;
    g->watched_cell = first->cell;
    g->nwatched++;
    for (size_t i = 0; i < KERNELS; i++)
        g->players[i].watched = g->players[i].has;
}

static void obey(void *arg, const struct sched_action *a)
{
    struct game *g = arg;
    struct player *p = NULL;
    for (size_t i = 0; i < KERNELS && !p; i++)
        if (g->players[i].life != GONE && g->players[i].kernel == a->kernel)
            p = &g->players[i];
    check(p != NULL, g, "an unknown kernel");
    g->hash = (g->hash ^ a->act ^ a->how << 3 ^ a->cell << 6 ^ a->devices << 24 ^ a->node) *
              0x100000001b3u;
    if (a->act == SCHED_FORGET) {
        check(p->life == IDLE && p->has, g, "a kernel that works loses its state");
        give(g, p);
    } else if (a->act == SCHED_PAUSE) {
        check(p->life == RUNS, g, "a cell that does not run is paused");
        p->served += g->now - p->began;
        p->life = PAUSES;
    } else if (a->act == SCHED_SUSPEND) {
        check(p->life == RUNS, g, "a cell that does not run is suspended");
        p->life = SUSPENDS;
        g->suspensions++;
    } else {
        check(p->life == WAITS && p->paused == (a->act == SCHED_RESUME), g, "it did not wait");
        g->starts++;
        uint64_t left = p->left;
        leave(g, p);
        if (p->has) { /* its kernel kept them */
            check(a->node == p->node && a->devices == p->devices && a->how == SCHED_WARM, g,
                  "an idle kernel has other devices than it had");
        } else {
            take(g, p, a);
        }
        if (a->node == p->left_node)
            stay(g, p, left & ~a->devices, p->left_share);
        p->life = STARTS;
    }
}

static void play_submit(struct game *g, struct player *p)
{
    const struct sched_size *size = &g->sizes[draw(g, NODES)];
    uint32_t devices = draw(g, size->devices + 1);
    p->need = (struct sched_need){.devices = devices,
                                  .share = devices == 1 && draw(g, 2) ? 1 + draw(g, SCHED_WHOLE)
                                           : devices                  ? SCHED_WHOLE
                                                                      : 0,
                                  .cores = draw(g, size->cores / 2 + 1),
                                  .memory = draw(g, size->memory / 2 + 1)};
    const struct sched_need *n = &p->need, *h = &p->holds;
    if (p->has && (n->devices > h->devices || n->share > h->share || n->cores > h->cores ||
                   n->memory > h->memory))
        give(g, p); /* too little for it: all is let go */
    p->life = WAITS;
    p->paused = false;
    p->served = 0;
    p->submitted = g->now;
    int64_t cell = sched_submit(g->s, g->now, p->kernel, n, (1 + draw(g, 60)) * MINUTE, NULL);
    check(cell >= 0, g, "a cell that fits is refused");
    p->cell = (uint32_t)cell;
}

static void play_end(struct game *g, struct player *p)
{
    bool has = p->has && !g->holds;
    if (has)
        give(g, p);
    if (has && p->devices && !g->watched && draw(g, 2)) {
        if (p->left_node != p->node)
            leave(g, p);
        p->left_node = p->node;
        stay(g, p, p->devices, p->holds.share);
        sched_stays(g->s, p->cell);
    }
    p->life = IDLE;
    sched_ended(g->s, g->now, p->cell);
}

static void play_suspension(struct game *g, struct player *p)
{
    if (draw(g, 4) == 0) {
        p->life = RUNS;
        sched_suspend_failed(g->s, g->now, p->cell);
        return;
    }
    sched_suspended(g->s, g->now, p->cell);
    play_end(g, p);
    if (draw(g, 4) == 0)
        sched_forget_run(g->s, g->now, p->kernel);
}

/* Who waits for long has all processes leave that are idle: that is up to the scheduler's driver.
 */
static void play_left(struct game *g)
{
    for (struct player *p = g->players; p < g->players + KERNELS; p++)
        if (p->left && (g->watched || draw(g, 3) == 0)) {
            leave(g, p);
            sched_left(g->s, g->now, p->kernel);
        }
}

static void play(struct game *g, struct player *p, bool more)
{
    switch (p->life) {
    case GONE:
        if (more) {
            p->kernel = sched_kernel(g->s, g->now, (uint32_t)(p - g->players) % USERS);
            p->life = IDLE;
        }
        break;
    case IDLE:
        if (more && draw(g, 20)) {
            play_submit(g, p);
        } else {
            if (p->has)
                give(g, p);
            leave(g, p);
            p->life = GONE;
            sched_closed(g->s, g->now, p->kernel);
        }
        break;
    case WAITS:
        if (draw(g, 50) == 0 && more)
            play_end(g, p); /* interrupted */
        break;
    case STARTS:
        p->life = RUNS;
        p->began = g->now;
        sched_began(g->s, g->now, p->cell);
        if (p->kernel % 2 && sched_may_suspend(&g->conf))
            sched_offer(g->s, g->now, p->kernel, &(struct sched_suspension){SCHED_SECOND, MINUTE});
        break;
    case RUNS:
        play_end(g, p);
        break;
    case SUSPENDS:
        play_suspension(g, p);
        break;
    case PAUSES:
        give(g, p);
        p->life = WAITS;
        p->paused = true;
        sched_paused(g->s, g->now, p->cell);
        break;
    }
}

/* Devices break, or others use them; in the books they are taken by nobody. */
static void withhold(struct game *g, uint32_t node, uint64_t devices)
{
    for (uint32_t i = 0; i < g->sizes[node].devices; i++) {
        uint64_t bit = 1ULL << i;
        if (g->withheld[node] & ~devices & bit) {
            g->left[node][i] = SCHED_WHOLE;
            g->withheld[node] &= ~bit;
        } else if (devices & bit && g->left[node][i] == SCHED_WHOLE) {
            g->left[node][i] = 0;
            g->withheld[node] |= bit;
        }
    }
    g->watched = NULL;
    sched_withhold(g->s, g->now, node, devices);
}

static void play_devices(struct game *g, bool more)
{
    uint32_t node = draw(g, NODES);
    if (more && draw(g, 500) == 0)
        withhold(g, node, 1ULL << draw(g, SCHED_DEVICES) | draw(g, 4));
    else if (!more)
        withhold(g, node, 0);
}

static void pass(struct game *g, int64_t us)
{
    double devices = 0;
    for (size_t i = 0; i < KERNELS; i++)
        if (g->players[i].has)
            devices += g->players[i].holds.devices * g->players[i].holds.share / 1000.0;
    g->held += devices * (double)us;
    g->now += us;
}

static void check_preemptions(const struct game *g, uint64_t preemptions)
{
    if (strcmp(sched_policy_name(g->policy), "las") != 0)
        return;
    check(preemptions > g->suspensions, g, "nothing was paused");
    check(g->suspensions || g->conf.savepoints == SCHED_SAVEPOINTS_AUTO, g,
          "nothing was suspended");
}

/* Returns a hash of all that the scheduler wanted. With an odd seed all nodes are alike, and las
 * keeps one free. With the seed LIMITED no user may have more than a few devices. */
static uint64_t play_game(const struct sched_policy *policy, uint64_t seed, uint32_t steps)
{
    struct game g = {.policy = policy, .conf = sched_defaults(policy), .random = seed};
    g.holds =
        !strcmp(sched_policy_name(policy), "reserve") || !strcmp(sched_policy_name(policy), "cull");
    if (seed == LIMITED)
        g.conf.limit.at_once = (struct sched_need){.devices = 10, .share = SCHED_WHOLE};
    g.conf.savepoints = seed % 2 ? SCHED_SAVEPOINTS_ALWAYS : SCHED_SAVEPOINTS_AUTO;
    g.s = sched_new(&g.conf, obey, &g);
    for (uint32_t i = 0; i < NODES; i++) {
        g.sizes[i] = (struct sched_size){seed % 2 ? 8
                                         : i == 0 ? 64
                                                  : i % 4 * 4,
                                         4 + draw(&g, 60), 100 + draw(&g, 900)};
        for (uint32_t k = 0; k < g.sizes[i].devices; k++)
            g.left[i][k] = SCHED_WHOLE;
        g.cores[i] = g.sizes[i].cores;
        g.memory[i] = g.sizes[i].memory;
        sched_node(g.s, 0, &g.sizes[i]);
    }
    for (uint32_t i = 0, busy = 1; i < steps || busy; i++) {
        if (i % KERNELS == 0) { /* what is left after the last step must come to an end */
            busy = 0;
            for (size_t k = 0; k < KERNELS; k++)
                busy += g.players[k].life != GONE;
            check(i < 2 * steps + 1000000, &g, "a cell never ends");
        }
        int64_t us = 1 + (draw(&g, 4) ? draw(&g, 1000000) : draw(&g, 100) * SCHED_SECOND);
        while (sched_next(g.s) <= g.now + us) {
            int64_t until = sched_next(g.s) - g.now;
            pass(&g, until);
            us -= until;
            sched_tick(g.s, g.now);
        }
        pass(&g, us);
        play_devices(&g, i < steps);
        play(&g, &g.players[draw(&g, KERNELS)], i < steps);
        play_left(&g);
        check_patience(&g);
    }
    struct sched_totals t = sched_totals(g.s, g.now);
    check(t.held > g.held * (1 - 1e-9) && t.held < g.held * (1 + 1e-9), &g, "the books differ");
    check(t.used <= t.held, &g, "more is used than held");
    check(g.conf.patience_us != 60 * MINUTE || !in_turn(&g) || g.nwatched > 0, &g,
          "nobody waited for long");
    check(t.queued > 0 && g.starts > steps / 20, &g, "hardly anything has happened");
    check_preemptions(&g, t.pauses);
    for (uint32_t i = 0; i < NODES; i++)
        check(g.cores[i] == g.sizes[i].cores && g.memory[i] == g.sizes[i].memory, &g, "a leak");
    sched_free(g.s);
    return g.hash;
}

static void test_random(void **state)
{
    const struct sched_policy *const *all = sched_policies();
    (void)state;
    for (size_t i = 0; all[i]; i++) {
        for (uint64_t seed = 0; seed < 2; seed++)
            play_game(all[i], seed, STEPS / 2);
        play_game(all[i], LIMITED, STEPS / 2);
    }
}

static void test_same_again(void **state)
{
    const struct sched_policy *const *all = sched_policies();
    (void)state;
    for (size_t i = 0; all[i]; i++) {
        uint64_t hash = play_game(all[i], 5, 5000);
        assert_int_equal(hash, play_game(all[i], 5, 5000));
        assert_int_not_equal(hash, play_game(all[i], 6, 5000));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random),
        cmocka_unit_test(test_same_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
