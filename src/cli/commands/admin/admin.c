/* reitos admin: sees and controls all users of a broker or site. */
#include "cli/commands/admin/admin.h"

#include <ctype.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/commands/table.h"

#define ANY_NUMBER 1000
#define EXPIRY "for|until"
#define TEXT_OPTIONS EXPIRY "|from|gpus|idle|host|since|before"

static const struct verb {
    const char *name, *operands;
    int min, max;
    const char *options;
    const char *request; /* the broker's verb, where it differs */
} verbs[] = {
    {"list", "no operand", 0, 0, "host|user", NULL},
    {"users", "no operand", 0, 0, "", "list"},
    {"hosts", "no operand", 0, 0, "", "list"},
    {"usage", "no operand", 0, 0, "host|since|before", NULL},
    {"rules", "no operand", 0, 0, "", NULL},
    {"log", "no operand", 0, 0, "host", NULL},
    {"stop", "IDs from reitos admin list", 1, ANY_NUMBER, "host|user|now", "list"},
    {"limit", "USER, @GROUP or default, and a limit", 2, ANY_NUMBER, EXPIRY, NULL},
    {"priority", "USER or @GROUP, and a number", 2, 2, EXPIRY, NULL},
    {"suspend", "USER or @GROUP", 1, 1, EXPIRY, NULL},
    {"resume", "USER or @GROUP", 1, 1, "", NULL},
    {"reserve", "@GROUP or USER", 1, 1, EXPIRY "|from|gpus|idle|host|weekly", NULL},
    {"drain", "at most a host's name", 0, 1, EXPIRY, NULL},
    {"undrain", "at most a host's name", 0, 1, "", NULL},
    {"cancel", "an ID from reitos admin rules", 1, 1, "", NULL},
};

static int find_verb(const struct cli *c, const struct verb **ret, struct err *e)
{
    const char *name = c->noperands ? c->operands[0] : "list";
    const struct verb *verb = verbs;
    int operands = c->noperands ? c->noperands - 1 : 0;
    while (verb < verbs + COUNTOF(verbs) && strcmp(verb->name, name) != 0)
        verb++;
    if (verb == verbs + COUNTOF(verbs))
        return err_set(e, ERR_INVALID, "unknown action %.40s; see reitos help admin", name);
    if (operands < verb->min || operands > verb->max)
        return err_set(e, ERR_INVALID, "%s takes %s; see reitos help admin", name, verb->operands);
    for (int i = 0; i < c->nvalues; i++) {
        const char *option = c->values[i].option->name;
        if (conf_word(TEXT_OPTIONS "|user|now|weekly", option) && !conf_word(verb->options, option))
            return err_set(e, ERR_INVALID, "%s does not take --%s", name, option);
        /* An unset shell variable must not make a rule permanent. */
        if (conf_word(TEXT_OPTIONS, option) && !*c->values[i].value)
            return err_set(e, ERR_INVALID, "--%s is empty", option);
    }
    *ret = verb;
    return 0;
}

/* NULL if an argument is not UTF-8. */
static json_t *build_request(const struct cli *c, const struct verb *verb)
{
    autobuf struct buf value = BUF_INIT(BUF_DEFAULT_MAX);
    for (int i = 2; !verb->request && i < c->noperands; i++)
        buf_add(&value, "%s%s", i > 2 ? " " : "", c->operands[i]);
    autojson json_t *request =
        json_pack("{s:s,s:s,s:s,s:b}", "verb", verb->request ? verb->request : verb->name,
                  "subject", c->noperands > 1 ? c->operands[1] : "", "value", buf_str(&value),
                  "weekly", cli_given(c, "weekly"));
    for (int i = 0; i < c->nvalues; i++) {
        const char *option = c->values[i].option->name;
        if (conf_word(TEXT_OPTIONS, option) &&
            json_set_str(request, option, c->values[i].value) < 0)
            return NULL;
    }
    return STEAL(request);
}

/* All IDs are looked up first, so that a typing error stops nothing. */
static int stop_named(const struct cli *c, const json_t *workloads, struct err *e)
{
    autojson json_t *chosen = json_array();
    for (int i = 1; i < c->noperands; i++) {
        json_t *row;
        int rc = admin_pick(workloads, c->operands[i], NULL, &row, e);
        if (rc < 0)
            return rc;
        json_array_append(chosen, row);
    }
    int rc = admin_stop(c, chosen, cli_given(c, "now"), e);
    if (rc == 0 && c->json)
        cli_print_json(chosen);
    return rc;
}

static int run_admin(struct cli *c, struct err *e)
{
    const struct verb *verb = verbs;
    autojson json_t *result = NULL;
    int rc = find_verb(c, &verb, e);
    if (rc < 0 || (rc = admin_call(c, build_request(c, verb), &result, e)) < 0)
        return rc;
    json_t *workloads = json_object_get(result, "kernels");
    const char *user = cli_value(c, "user");
    for (size_t i = json_array_size(workloads); user && i-- > 0;)
        if (strcmp(json_get_str(json_array_get(workloads, i), "user", ""), user) != 0)
            json_array_remove(workloads, i);
    if (!strcmp(verb->name, "stop"))
        return stop_named(c, workloads, e);
    admin_print(c, verb->name, result);
    return 0;
}

/* A negative priority is an operand. */
static int parse_option(struct cli *c, int argc, char **argv, struct err *e)
{
    if (!isdigit((unsigned char)argv[0][1]))
        return cli_parse_option(c, argc, argv, 0, e);
    c->operands[c->noperands++] = argv[0];
    return 1;
}

static const struct cli_option options[] = {
    {"for", 0, "DURATION", "how long the change or each reserved period lasts, such as 2h or 3d"},
    {"until", 0, "TIME", "when the change or the reservation ends (default: never)"},
    {"gpus", 0, "N", "reserve: number of GPUs"},
    {"from", 0, "TIME", "reserve: the start (default: now)"},
    {"weekly", 0, NULL, "reserve: repeat every week"},
    {"idle", 0, "DURATION", "reserve: others get GPUs that are unused for this long (default: 1m)"},
    {"host", 0, "NAME", "on a site, only this host (default: all; for reserve, this host)"},
    {"user", 0, "NAME", "list, stop: only this user's kernels and jobs"},
    {"now", 0, NULL, "stop: kill immediately, without a savepoint"},
    {"since", 0, "DATE", "usage: only leases that ended on or after this date (UTC)"},
    {"before", 0, "DATE", "usage: only leases that ended before this date (UTC)"},
    CLI_BROKER,
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_admin = {
    .name = "admin",
    .operands = "[ACTION [OPERAND...]]",
    .summary = "see and control all users' kernels, limits and GPUs",
    .description =
        "For root and the broker's --admin-group. The reports are list (kernels, jobs and leases; "
        "the default), users, hosts, usage, rules and log.\n"
        "The changes are stop ID..., limit WHO LIMIT..., priority WHO NUMBER, suspend WHO, resume "
        "WHO, reserve WHO, drain [HOST], undrain [HOST] and cancel RULE. They apply at once on all "
        "hosts of a site, survive restarts and are logged.\n"
        "WHO is a user or @GROUP; a limit for \"default\" applies to each user. TIME is "
        "\"2026-03-10 14:00\", \"tue 14:00\" or \"14:00\", in the broker's time zone.",
    .examples = "reitos admin stop 3f2a\n"
                "reitos admin limit ada gpu-hours=+10 --until friday\n"
                "reitos admin reserve @class --gpus 2 --from 'tue 14:00' --for 2h --weekly",
    .options = options,
    .max = -1,
    .run = run_admin,
    .parse_option = parse_option,
};
