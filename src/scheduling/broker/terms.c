/* Turns the rules into each user's and group's terms for the scheduler, and tells users what they
 * have left. */
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "broker/calendar.h"
#include "lease/allowance.h"

struct sched_limit terms_limit(struct broker *b, const char *subject)
{
    struct sched_limit limit = lend_configured_limit(b->lend, subject);
    if (*subject != '@')
        rulebook_amend_limit(&b->admin.book, RULE_DEFAULT, sys.wall_us(), &limit);
    rulebook_amend_limit(&b->admin.book, subject, sys.wall_us(), &limit);
    return limit;
}

static char *explain_barred_devices(struct broker *b, struct account *account)
{
    char end[CALENDAR_TEXT_MAX];
    if (b->admin.draining)
        return xasprintf("An administrator has drained %s, so it grants no GPUs.", b->admin.host);
    for (size_t i = 0; i < b->admin.nreservations; i++) {
        const struct reservation *reservation = &b->admin.reservations[i];
        if (access_is_barred(reservation, account))
            return xasprintf("%lld of this host's GPUs %s reserved for %s until %s.",
                             (long long)reservation->rule.gpus,
                             reservation->rule.gpus == 1 ? "is" : "are", reservation->rule.subject,
                             calendar_text(reservation->end_us, end));
    }
    return NULL;
}

static void add_group(struct lend_terms *terms, const char *group)
{
    for (size_t i = 0; i < COUNTOF(terms->groups); i++)
        if (!terms->groups[i] || !strcmp(terms->groups[i], group)) {
            terms->groups[i] = group;
            return;
        }
}

/* A user's own priority comes before that of their groups, and a newer one before an older. */
static struct lend_terms user_terms(struct broker *b, struct account *account)
{
    struct lend_terms t = {.name = account->name,
                           .terms = {.limit = terms_limit(b, account->name),
                                     .barred = access_barred_devices(b, account)},
                           .why_barred = explain_barred_devices(b, account)};
    bool has_own_priority = false;
    int64_t now_us = sys.wall_us();
    for (size_t i = 0; i < b->admin.book.count; i++) {
        const struct rule *rule = &b->admin.book.rules[i];
        bool is_group = *rule->subject == '@';
        if (!rule_is_current(rule, now_us) || !access_covers(account, rule->subject))
            continue;
        if (rule->kind == RULE_SUSPENSION) {
            t.terms.limit.no_gpus = true;
            t.terms.limit.at_once.devices = 0;
        } else if (rule->kind == RULE_LIMIT && is_group) {
            add_group(&t, rule->subject);
        } else if (rule->kind == RULE_PRIORITY && !(is_group && has_own_priority)) {
            t.terms.priority = (int32_t)rule->priority;
            has_own_priority = !is_group;
        }
    }
    return t;
}

void terms_apply(struct broker *b)
{
    if (!b->admin.groups)
        return;
    size_t groups = json_object_size(b->admin.groups), count = groups;
    list_foreach(it, &b->accounts) count++;
    autofree struct lend_terms *list = xcalloc(count + 1, sizeof *list);
    const char *group;
    json_t *unused;
    count = 0;
    json_object_foreach(b->admin.groups, group, unused)
    {
        list[count++] = (struct lend_terms){.name = group, .terms.limit = terms_limit(b, group)};
    }
    list_foreach(it, &b->accounts) list[count++] =
        user_terms(b, container_of(it, struct account, link));
    lend_set_terms(b->lend, list, count);
    for (size_t i = groups; i < count; i++)
        free((char *)list[i].why_barred);
    publish_soon(b);
}

void terms_rules_changed(struct broker *b)
{
    if ((b->admin.book.count || b->identities) && !b->admin.groups) /* tokens change groups */
        b->admin.groups = json_object();
    for (size_t i = 0; i < b->admin.book.count; i++) {
        const struct rule *rule = &b->admin.book.rules[i];
        if (rule->kind == RULE_LIMIT && *rule->subject == '@')
            json_set_bool(b->admin.groups, rule->subject, true);
    }
    list_foreach(it, &b->accounts)
        json_object_clear(container_of(it, struct account, link)->memberships);
    reservations_update(b);
    terms_apply(b);
    terms_send_allowances(b, NULL);
    status_send_capacity(b, NULL);
}

/* ---- allowances ---- */

/* Of all kernels that count for a user or group. `totals` caches the sums. */
static json_int_t memory_in_use(struct broker *b, const char *name, json_t *totals)
{
    json_int_t mib = json_get_int(totals, name, -1);
    if (mib >= 0)
        return mib;
    mib = 0;
    list_foreach_entry(const struct broker_client, client, &b->clients, link) {
        if (client->memory_mib &&
            (*name == '@' ? lend_counts_for(b->lend, client->account->name, name)
                          : !strcmp(client->account->name, name)))
            mib += client->memory_mib;
    }
    json_set_int(totals, name, mib);
    return mib;
}

static void send_allowance(struct broker_client *client, json_t *totals)
{
    autojson json_t *previous = client->allowance;
    client->allowance = lend_allowance(client->broker->lend, client->account->name);
    json_foreach_item(limit, json_object_get(client->allowance, "limits")) {
        if (!json_object_get(limit, "memory_mib"))
            continue;
        json_int_t all = memory_in_use(client->broker, json_get_str(limit, "name", ""), totals);
        json_set_int(limit, "memory_elsewhere_mib", all - client->memory_mib);
    }
    if (!json_equal(previous, client->allowance))
        broker_link_send(client->connection,
                         json_pack("{s:s,s:O}", "op", "allowance", "allowance", client->allowance));
}

void terms_send_allowances(struct broker *b, struct broker_client *only)
{
    autojson json_t *totals = json_object();
    list_foreach_entry(struct broker_client, client, &b->clients, link) {
        if ((!only || client == only) && !client->hello_deadline_us &&
            !broker_link_congested(client->connection))
            send_allowance(client, totals);
    }
}
