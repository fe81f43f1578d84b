/* The set of rules: adding to it, merging copies of it, and checking reservations against it. */
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "broker/calendar.h"
#include "broker/rule.h"

#define FORMAT 1
/* A host that was down for longer brings back the rules that were cancelled meanwhile. */
#define KEEP_CANCELLED_US (60 * CALENDAR_DAY_US)
#define WEEKS_COMPARED 54 /* covers both changes of daylight saving time */

static bool is_obsolete(const struct rule *rule, int64_t now_us)
{
    return (rule->until_us && rule->until_us <= now_us) ||
           (rule->cancelled_us && now_us - rule->cancelled_us > KEEP_CANCELLED_US);
}

static int by_age(const void *a, const void *b)
{
    const struct rule *x = a, *y = b;
    if (x->created_us != y->created_us)
        return x->created_us < y->created_us ? -1 : 1;
    return strcmp(x->id, y->id);
}

static void append(struct rulebook *book, const struct rule *rule)
{
    book->rules = xrealloc(book->rules, (book->count + 1) * sizeof *book->rules);
    book->rules[book->count++] = *rule;
}

struct rulebook rulebook_copy(const struct rulebook *book, int64_t now_us)
{
    struct rulebook copy = {xcalloc(book->count + 1, sizeof *book->rules), 0};
    for (size_t i = 0; i < book->count; i++)
        if (!is_obsolete(&book->rules[i], now_us))
            copy.rules[copy.count++] = book->rules[i];
    return copy;
}

/* A rule that outlasts the new one stays, and applies again when that expires. */
static bool replaces(const struct rule *rule, const struct rule *older)
{
    bool outlasts = !rule->until_us || (older->until_us && older->until_us <= rule->until_us);
    return rule->kind == older->kind && rule->kind != RULE_RESERVATION && outlasts &&
           !strcmp(rule->subject, older->subject) && !strcmp(rule->host, older->host) &&
           !(older->limit.parts & ~rule->limit.parts);
}

void rulebook_add(struct rulebook *book, const struct rule *rule)
{
    for (size_t i = 0; i < book->count; i++)
        if (!book->rules[i].cancelled_us && replaces(rule, &book->rules[i]))
            book->rules[i].cancelled_us = rule->created_us;
    append(book, rule);
    qsort(book->rules, book->count, sizeof *book->rules, by_age);
}

json_t *rulebook_encode(const struct rulebook *book)
{
    json_t *rules = json_array();
    for (size_t i = 0; i < book->count; i++)
        json_array_append_new(rules, rule_encode(&book->rules[i]));
    return json_pack("{s:i,s:o}", "format", FORMAT, "rules", rules);
}

static bool merge_rule(struct rulebook *book, const struct rule *rule)
{
    for (struct rule *known = book->rules; known < book->rules + book->count; known++) {
        if (strcmp(known->id, rule->id) != 0)
            continue;
        bool changes = rule->cancelled_us > known->cancelled_us;
        known->cancelled_us = MAX(known->cancelled_us, rule->cancelled_us);
        return changes;
    }
    append(book, rule);
    return true;
}

int rulebook_merge(struct rulebook *book, const json_t *encoded, int64_t now_us, struct err *e)
{
    const json_t *rules = json_object_get(encoded, "rules");
    if (json_get_int(encoded, "format", 0) != FORMAT || !json_is_array(rules) ||
        json_array_size(rules) > (size_t)2 * RULES_MAX)
        return err_set(e, ERR_PARSE, "expected a list of rules in format %d", FORMAT);
    struct rulebook merged = rulebook_copy(book, now_us);
    bool changed = merged.count != book->count;
    json_foreach_item(item, rules) {
        struct rule rule;
        int rc = rule_decode(item, &rule, e);
        if (rc < 0) {
            free(merged.rules);
            return rc;
        }
        if (!is_obsolete(&rule, now_us))
            changed |= merge_rule(&merged, &rule);
    }
    qsort(merged.rules, merged.count, sizeof *merged.rules, by_age);
    free(book->rules);
    *book = merged;
    return changed;
}

void rulebook_amend_limit(const struct rulebook *book, const char *subject, int64_t now_us,
                          struct sched_limit *limit)
{
    for (size_t i = 0; i < book->count; i++) {
        const struct rule *rule = &book->rules[i];
        if (rule->kind == RULE_LIMIT && rule_is_current(rule, now_us) &&
            !strcmp(rule->subject, subject))
            limit_change_apply(&rule->limit, limit);
    }
}

static int check_moment(const struct rulebook *book, const struct rule *rule, int64_t gpus,
                        int64_t us, struct err *e)
{
    char text[CALENDAR_TEXT_MAX];
    const struct rule *other = NULL;
    int64_t reserved = 0;
    if (!rule_reserved_until(rule, us))
        return 0;
    for (size_t i = 0; i < book->count; i++)
        if (!strcmp(book->rules[i].host, rule->host) && rule_reserved_until(&book->rules[i], us)) {
            other = &book->rules[i];
            reserved += other->gpus;
        }
    if (!other || reserved + rule->gpus <= gpus)
        return 0;
    return err_set(e, ERR_CONFLICT,
                   "%lld of the %lld GPUs of %s are already reserved on %s, by rule %s for %s",
                   (long long)reserved, (long long)gpus, rule->host, calendar_text(us, text),
                   other->id, other->subject);
}

/* The number of reserved GPUs rises only when the hours of some reservation start. */
static int check_starts(const struct rulebook *book, const struct rule *rule,
                        const struct rule *starting, int64_t gpus, struct err *e)
{
    int64_t begin_us = MAX(rule->from_us, rule->created_us);
    int64_t first = starting->weekly ? MAX(begin_us - starting->from_us, 0) / CALENDAR_WEEK_US : 0;
    int rc = 0;
    for (int64_t i = 0; rc == 0 && i < (starting->weekly ? WEEKS_COMPARED : 1); i++)
        rc = check_moment(book, rule, gpus,
                          MAX(calendar_add_weeks(starting->from_us, first + i), begin_us), e);
    return rc;
}

int rulebook_check_reservation(const struct rulebook *book, const struct rule *rule, int64_t gpus,
                               struct err *e)
{
    if (rule->gpus > gpus)
        return err_set(e, ERR_CONFLICT, "cannot reserve %lld GPU%s: %s has %lld",
                       (long long)rule->gpus, rule->gpus == 1 ? "" : "s", rule->host,
                       (long long)gpus);
    int rc = check_starts(book, rule, rule, gpus, e);
    for (size_t i = 0; rc == 0 && i < book->count; i++)
        if (book->rules[i].kind == RULE_RESERVATION && !book->rules[i].cancelled_us)
            rc = check_starts(book, rule, &book->rules[i], gpus, e);
    return rc;
}
