#include "broker/rule.h"

#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "broker/calendar.h"

#define TIME_MAX_US (250 * 366 * CALENDAR_DAY_US)

static const char *const kind_names[RULE_KINDS] = {"limit", "priority", "suspension", "reservation",
                                                   "drain"};

static const struct {
    const char *name;
    size_t offset;
    int64_t min, max;
} numbers[] = {
    {"created_us", offsetof(struct rule, created_us), 0, TIME_MAX_US},
    {"until_us", offsetof(struct rule, until_us), 0, TIME_MAX_US},
    {"cancelled_us", offsetof(struct rule, cancelled_us), 0, TIME_MAX_US},
    {"priority", offsetof(struct rule, priority), -RULE_PRIORITY_MAX, RULE_PRIORITY_MAX},
    {"gpus", offsetof(struct rule, gpus), 0, SCHED_DEVICES},
    {"from_us", offsetof(struct rule, from_us), 0, TIME_MAX_US},
    {"length_us", offsetof(struct rule, length_us), 0, TIME_MAX_US},
    {"idle_us", offsetof(struct rule, idle_us), 0, TIME_MAX_US},
};

bool rule_is_current(const struct rule *rule, int64_t now_us)
{
    return !rule->cancelled_us && (!rule->until_us || now_us < rule->until_us);
}

int64_t rule_reserved_until(const struct rule *rule, int64_t us)
{
    if (rule->kind != RULE_RESERVATION || !rule_is_current(rule, us) || us < rule->from_us)
        return 0;
    /* Daylight saving time moves a start by an hour, perhaps into the neighbouring week. */
    int64_t week = rule->weekly ? (us - rule->from_us) / CALENDAR_WEEK_US + 1 : 0;
    int64_t start_us;
    while ((start_us = calendar_add_weeks(rule->from_us, week)) > us)
        week--;
    int64_t end_us = start_us + rule->length_us;
    if (rule->until_us && rule->until_us < end_us)
        end_us = rule->until_us;
    return us < end_us ? end_us : 0;
}

static char *describe_effect(const struct rule *rule)
{
    char from[CALENDAR_TEXT_MAX], length[CALENDAR_TEXT_MAX];
    if (rule->kind == RULE_LIMIT)
        return limit_change_text(&rule->limit);
    if (rule->kind == RULE_PRIORITY)
        return xasprintf("priority %lld", (long long)rule->priority);
    if (rule->kind != RULE_RESERVATION)
        return xstrdup(rule->kind == RULE_DRAIN ? "drained" : "no GPUs");
    return xasprintf("%lld GPU%s on %s for %s%s from %s", (long long)rule->gpus,
                     rule->gpus == 1 ? "" : "s", rule->host,
                     calendar_duration_text(rule->length_us, length), rule->weekly ? " weekly" : "",
                     calendar_text(rule->from_us, from));
}

static const char *subject_or_host(const struct rule *rule)
{
    return rule->kind == RULE_DRAIN ? rule->host : rule->subject;
}

char *rule_describe(const struct rule *rule)
{
    char until[CALENDAR_TEXT_MAX];
    autofree char *effect = describe_effect(rule);
    if (!rule->until_us)
        return xasprintf("%s: %s", subject_or_host(rule), effect);
    return xasprintf("%s: %s, until %s", subject_or_host(rule), effect,
                     calendar_text(rule->until_us, until));
}

json_t *rule_model(const struct rule *rule)
{
    char created[SYS_TIME_MAX], until[SYS_TIME_MAX], local_until[CALENDAR_TEXT_MAX];
    autofree char *effect = describe_effect(rule);
    bool expires = rule->until_us;
    return json_pack("{s:s,s:s,s:s,s:s,s:s,s:s,s:s?,s:s}", "id", rule->id, "kind",
                     kind_names[rule->kind], "subject", subject_or_host(rule), "effect", effect,
                     "by", rule->by, "created", sys_time_iso(rule->created_us, created), "until",
                     expires ? sys_time_iso(rule->until_us, until) : NULL, "until_text",
                     expires ? calendar_text(rule->until_us, local_until) : "no end");
}

json_t *rule_encode(const struct rule *rule)
{
    json_t *json = json_pack("{s:s,s:s,s:s,s:s,s:s,s:b}", "id", rule->id, "kind",
                             kind_names[rule->kind], "subject", rule->subject, "host", rule->host,
                             "by", rule->by, "weekly", rule->weekly);
    for (size_t i = 0; i < COUNTOF(numbers); i++) {
        int64_t value;
        memcpy(&value, (const char *)rule + numbers[i].offset, sizeof value);
        if (value)
            json_set_int(json, numbers[i].name, value);
    }
    if (rule->kind == RULE_LIMIT) {
        autofree char *limit = limit_change_text(&rule->limit);
        json_set_str(json, "limit", limit);
    }
    return json;
}

static bool copy_text(const json_t *json, const char *key, char *out, size_t size)
{
    return (size_t)snprintf(out, size, "%s", json_get_str(json, key, "")) < size;
}

int rule_decode(const json_t *json, struct rule *ret, struct err *e)
{
    struct rule rule = {.weekly = json_get_bool(json, "weekly", 0)};
    while (rule.kind < RULE_KINDS &&
           strcmp(kind_names[rule.kind], json_get_str(json, "kind", "")) != 0)
        rule.kind++;
    if (rule.kind == RULE_KINDS || !copy_text(json, "id", rule.id, sizeof rule.id) || !*rule.id ||
        !copy_text(json, "subject", rule.subject, sizeof rule.subject) ||
        !copy_text(json, "host", rule.host, sizeof rule.host) ||
        !copy_text(json, "by", rule.by, sizeof rule.by))
        return err_set(e, ERR_PARSE, "a rule has an invalid kind or name");
    for (size_t i = 0; i < COUNTOF(numbers); i++) {
        int64_t value = json_get_int(json, numbers[i].name, 0);
        if (value < numbers[i].min || value > numbers[i].max)
            return err_set(e, ERR_PARSE, "rule %s has an invalid %s", rule.id, numbers[i].name);
        memcpy((char *)&rule + numbers[i].offset, &value, sizeof value);
    }
    if (rule.kind == RULE_LIMIT &&
        limit_change_parse(json_get_str(json, "limit", ""), &(struct sched_limit){0}, &rule.limit,
                           NULL) < 0)
        return err_set(e, ERR_PARSE, "rule %s has an invalid limit", rule.id);
    *ret = rule;
    return 0;
}
