/* Adds and cancels rules. A change is on disk before it applies, and a refused one has no effect.
 */
#include <pwd.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "sched/groups.h"

#define QUOTED(text) text_excerpt_length(text, strlen(text)), text

/* The Hub's users cannot be looked up: they may never have had a pod on this host. */
static int read_subject(const struct broker *b, struct rule *rule, const char *subject,
                        struct err *e)
{
    if (!*subject || strlen(subject) >= sizeof rule->subject)
        return err_set(e, ERR_INVALID, "expected a user or @GROUP");
    bool is_default = !strcmp(subject, RULE_DEFAULT);
    if (is_default && rule->kind != RULE_LIMIT)
        return err_set(e, ERR_INVALID, "only limits can be set for " RULE_DEFAULT);
    if (*subject == '@' && !groups_exists(subject + 1))
        return err_set(e, ERR_INVALID, "there is no group \"%.*s\"", QUOTED(subject + 1));
    if (!b->identities && *subject != '@' && !is_default && !getpwnam(subject)) {
        if (groups_exists(subject))
            return err_set(e, ERR_INVALID, "%s is a group; write @%s", subject, subject);
        return err_set(e, ERR_INVALID, "there is no user \"%.*s\"", QUOTED(subject));
    }
    memcpy(rule->subject, subject, strlen(subject) + 1);
    return 0;
}

/* Returns the number of the host's GPUs. */
static int read_host(struct broker *b, struct rule *rule, const char *host, struct err *e)
{
    autojson json_t *site = b->site ? site_model(b->site) : NULL;
    snprintf(rule->host, sizeof rule->host, "%s", *host ? host : b->admin.host);
    if (!strcmp(rule->host, b->admin.host))
        return __builtin_popcountll(b->devices);
    json_foreach_item(other, json_object_get(site, "others")) {
        if (!strcmp(json_get_str(other, "host", ""), rule->host))
            return (int)MIN(MAX(json_get_int(other, "devices", 0), 0), SCHED_DEVICES);
    }
    return err_set(e, ERR_INVALID, "there is no host \"%.*s\"; see reitos admin hosts",
                   QUOTED(host));
}

/* Takes `book`. */
static int commit(struct broker *b, struct rulebook book, struct err *e)
{
    int rc = admin_save_rules(b, &book, e);
    if (rc < 0) {
        free(book.rules);
        return err_wrap(e, "nothing was changed");
    }
    free(b->admin.book.rules);
    b->admin.book = book;
    terms_rules_changed(b);
    if (b->admin.relay)
        relay_publish_rules(b->admin.relay);
    return 0;
}

static void report_change(struct broker *b, const json_t *request, const struct rule *rule,
                          json_t *changes)
{
    autofree char *effect = rule_describe(rule);
    autofree char *detail = xasprintf("%s (rule %s)", effect, rule->id);
    json_t *model = rule_model(rule);
    admin_log_change(b, json_get_str(request, "by", ""), json_get_str(request, "verb", ""), detail);
    json_set_str(model, "text", detail);
    json_array_append_new(changes, model);
}

static int read_rule(struct broker *b, struct rule *rule, const json_t *request, struct err *e)
{
    const char *subject = json_get_str(request, "subject", "");
    int gpus = 0, rc = rule->kind == RULE_DRAIN ? 0 : read_subject(b, rule, subject, e);
    if (rc == 0 && rule->kind == RULE_DRAIN)
        rc = read_host(b, rule, subject, e);
    if (rc == 0 && rule->kind == RULE_RESERVATION)
        rc = gpus = read_host(b, rule, json_get_str(request, "host", ""), e);
    if (rc < 0)
        return rc;
    struct sched_limit current = terms_limit(b, rule->subject);
    rc = rule_read_request(rule, request, &current, e);
    if (rc == 0 && rule->kind == RULE_RESERVATION)
        rc = rulebook_check_reservation(&b->admin.book, rule, gpus, e);
    return rc;
}

int admin_add_rule(struct broker *b, enum rule_kind kind, const json_t *request, json_t **ret,
                   struct err *e)
{
    const struct rulebook *old = &b->admin.book;
    struct rule rule = {.kind = kind, .created_us = sys.wall_us()};
    if (old->count) /* it must come last, even if another host's clock is ahead */
        rule.created_us = MAX(rule.created_us, MIN(old->rules[old->count - 1].created_us + 1,
                                                   rule.created_us + 60 * SCHED_SECOND));
    sys_random_hex(rule.id, RULE_ID_BYTES);
    snprintf(rule.by, sizeof rule.by, "%s", json_get_str(request, "by", ""));
    int rc = read_rule(b, &rule, request, e);
    if (rc < 0)
        return rc;
    struct rulebook book = rulebook_copy(old, rule.created_us);
    if (book.count >= RULES_MAX) {
        free(book.rules);
        return err_set(e, ERR_LIMIT,
                       "there are already %d rules, counting those cancelled in the last 60 days; "
                       "use rules for groups",
                       RULES_MAX);
    }
    rulebook_add(&book, &rule);
    if ((rc = commit(b, book, e)) < 0)
        return rc;
    *ret = json_pack("{s:[]}", "added");
    report_change(b, request, &rule, json_object_get(*ret, "added"));
    return 0;
}

static bool is_named(const struct broker *b, const struct rule *rule, enum rule_kind kind,
                     const char *name)
{
    if (kind == RULE_KINDS)
        return !strcmp(rule->id, name);
    if (kind == RULE_DRAIN)
        return rule->kind == kind && !strcmp(rule->host, *name ? name : b->admin.host);
    return rule->kind == kind && !strcmp(rule->subject, name);
}

int admin_cancel_rules(struct broker *b, enum rule_kind kind, const json_t *request, json_t **ret,
                       struct err *e)
{
    const char *name = json_get_str(request, "subject", "");
    int64_t now_us = sys.wall_us();
    struct rulebook book = rulebook_copy(&b->admin.book, now_us);
    autofree struct rule *cancelled = xcalloc(book.count + 1, sizeof *cancelled);
    size_t count = 0;
    for (struct rule *rule = book.rules; rule < book.rules + book.count; rule++)
        if (!rule->cancelled_us && is_named(b, rule, kind, name)) {
            rule->cancelled_us = now_us;
            cancelled[count++] = *rule;
        }
    if (!count) {
        free(book.rules);
        return err_set(e, ERR_NOT_FOUND, "there is no %s \"%.*s\"; see reitos admin rules",
                       kind == RULE_KINDS ? "rule" : "such rule for",
                       QUOTED(*name ? name : b->admin.host));
    }
    int rc = commit(b, book, e);
    if (rc < 0)
        return rc;
    *ret = json_pack("{s:[]}", "cancelled");
    for (size_t i = 0; i < count; i++)
        report_change(b, request, &cancelled[i], json_object_get(*ret, "cancelled"));
    return 0;
}

json_t *admin_rules_model(struct broker *b)
{
    json_t *rows = json_array();
    for (size_t i = 0; i < b->admin.book.count; i++)
        if (rule_is_current(&b->admin.book.rules[i], sys.wall_us()))
            json_array_append_new(rows, rule_model(&b->admin.book.rules[i]));
    return rows;
}
