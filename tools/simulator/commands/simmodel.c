#include "simulator/commands/simmodel.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"

#define CHOICES 3

/* "cold=1m" */
static int read_cost(struct sim_costs *c, const char *text, struct err *e)
{
    const struct {
        const char *name;
        int64_t *value;
    } all[] = {{"warm", &c->warm},   {"restore", &c->restore},   {"move", &c->move},
               {"cold", &c->cold},   {"pause", &c->pause},       {"resume", &c->resume},
               {"carry", &c->carry}, {"handover", &c->handover}, {"protect", &c->protect},
               {"exit", &c->exit},   {"restart", &c->restart},   {"release", &c->release},
               {"save", &c->save},   {"load", &c->load},         {"transfer", &c->transfer},
               {"boot", &c->boot},   {"offload", &c->offload}};
    size_t len = strcspn(text, "=");
    for (size_t i = 0; i < COUNTOF(all); i++)
        if (strlen(all[i].name) == len && !strncmp(all[i].name, text, len) && text[len] &&
            number_time(text + len + 1, all[i].value) == 0)
            return 0;
    return err_set(e, ERR_INVALID,
                   "--cost: \"%.40s\" is not of the form cold=30s; the names are " SIMMODEL_COSTS,
                   text);
}

int simmodel_read_costs(const struct cli *c, struct sim_costs *ret, struct err *e)
{
    struct sim_costs costs = sim_costs;
    for (int i = 0; cli_nth(c, "cost", i); i++) {
        int rc = read_cost(&costs, cli_nth(c, "cost", i), e);
        if (rc < 0)
            return rc;
    }
    *ret = costs;
    return 0;
}

int simmodel_read_size(const struct cli *c, const char *option, int64_t *ret, struct err *e)
{
    const char *text = cli_value(c, option);
    int64_t bytes;
    if (!text)
        return 0;
    if (number_bytes(text, &bytes) < 0 || bytes < 1 << 20 || bytes > 1LL << 44)
        return err_set(e, ERR_INVALID, "--%s: expected a size from 1M to 16T, such as 16G", option);
    *ret = bytes;
    return 0;
}

/* Returns the index of the option's value in `names`, or 0 if it is not given. */
static int read_choice(const struct cli *c, const char *option, const char *const names[CHOICES],
                       struct err *e)
{
    const char *text = cli_value(c, option);
    if (!text)
        return 0;
    for (int i = 0; i < CHOICES; i++)
        if (!strcmp(text, names[i]))
            return i;
    return err_set(e, ERR_INVALID, "--%s: expected %s, %s or %s", option, names[0], names[1],
                   names[2]);
}

int simmodel_read(const struct cli *c, struct sim_model *ret, struct err *e)
{
    static const char *const checkpoints[] = {[SIM_CHECKPOINTS_SINGLE] = "single",
                                              [SIM_CHECKPOINTS_ALL] = "all",
                                              [SIM_CHECKPOINTS_OFF] = "off"};
    static const char *const savepoints[] = {[SCHED_SAVEPOINTS_AUTO] = "auto",
                                             [SCHED_SAVEPOINTS_ALWAYS] = "always",
                                             [SCHED_SAVEPOINTS_OFF] = "off"};
    struct sim_model model = {.state = SIM_STATE, .context = SIM_CONTEXT};
    int rc = read_choice(c, "checkpoints", checkpoints, e);
    if (rc < 0)
        return rc;
    model.checkpoints = (enum sim_checkpoints)rc;
    rc = read_choice(c, "savepoints", savepoints, e);
    if (rc < 0)
        return rc;
    model.savepoints = (enum sched_savepoints)rc;
    rc = simmodel_read_size(c, "state-size", &model.state, e);
    if (rc >= 0)
        rc = simmodel_read_size(c, "context-size", &model.context, e);
    if (rc < 0)
        return rc;
    const char *idle = cli_value(c, "host-idle");
    if (idle && (number_time(idle, &model.host_idle) < 0 || !model.host_idle))
        return err_set(e, ERR_INVALID, "--host-idle: expected a time above 0, such as 10m");
    *ret = model;
    return 0;
}
