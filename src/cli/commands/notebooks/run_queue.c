#include "cli/commands/notebooks/run_queue.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "base/sys.h"
#include "cli/commands/server/exec_shim.h"
#include "cli/commands/server/job_gate.h"
#include "cli/core/ask.h"
#include "gate/protocol.h"
#include "shimc/terminal_gate.h"

#define ASK_MS 5000
#define POLL_US 150000
#define SILENT_POLLS 2
#define QUEUE_ENV "REITOS_QUEUE_SOCKET" /* see python/reitos/script/stepping/queue_link.py */

static bool starts_ranks(const struct cli *c)
{
    for (int i = 0; i < c->noperands; i++)
        if (conf_word("torchrun|accelerate|torch.distributed.run|torch.distributed.launch",
                      basename(c->operands[i])))
            return true;
    return false;
}

/* Returns once the shim has heard from its broker, if it has one. */
static int start_shim(const struct cli *c, struct err *e)
{
    autojson json_t *devices = NULL;
    int rc = exec_shim_retain(c, e);
    if (rc >= 0)
        rc = ask_shim(c, json_pack("{s:s}", "op", "devices"), ASK_MS, &devices, e);
    if (rc >= 0 && json_get_bool(devices, "unavailable", 0))
        return err_set(e, ERR_UNAVAILABLE, "%s", json_get_str(devices, "fault", ""));
    return rc;
}

/* Sets *ret to the shim's answer, once the job has what --need requests. */
static int await_turn(const struct cli *c, const char *name, json_t **ret, struct err *e)
{
    bool has_reported = false;
    for (uint64_t polls = 0;; polls++) {
        autojson json_t *answer = NULL;
        json_t *request = json_pack("{s:s,s:s}", "op", "job", "job", name);
        if (cli_given(c, "need"))
            json_set_str(request, "need", cli_value(c, "need"));
        int rc = ask_shim(c, request, ASK_MS, &answer, e);
        if (rc < 0)
            return rc;
        const char *wait = json_get_str(answer, "wait", NULL);
        if (!wait) {
            *ret = STEAL(answer);
            return 0;
        }
        if (*wait && !has_reported && polls >= SILENT_POLLS) {
            fprintf(stderr, "reitos: %s\n", wait);
            has_reported = true;
        }
        usleep(POLL_US);
    }
}

static int enter_queue(const struct cli *c, const char *name, const json_t *answer, struct err *e)
{
    const json_t *gate = json_object_get(answer, "gate");
    if (!gate && c->conf.lend_gpus)
        fprintf(stderr, "reitos: " MSG_RUN_OUTSIDE_QUEUE_TEXT "\n",
                json_get_str(answer, "fault", "your running server or kernels do not share GPUs"));
    if (!gate && !cli_given(c, "need"))
        return 0;
    if (setenv(QUEUE_ENV, json_get_str(answer, "socket", ""), 1) < 0 ||
        setenv(GATE_ENV_TENANT, name, 1) < 0)
        return err_errno(e, errno, "cannot set the environment");
    return gate ? job_gate_enter(gate, name, e) : 0;
}

int run_queue_join(const struct cli *c, const char *label, struct err *e)
{
    bool has_need = cli_given(c, "need");
    if (cli_given(c, "dry-run"))
        return 0;
    if (has_need || starts_ranks(c))
        terminal_gate_leave(); /* a terminal's job has one GPU, and no cores */
    const char *tenant = sys.env(GATE_ENV_TENANT);
    if (tenant && *tenant && has_need)
        return err_set(e, ERR_INVALID, "--need does not work inside a cell or another job");
    if (tenant && *tenant)
        return 0;

    struct err why = {0};
    autojson json_t *answer = NULL;
    autofree char *name = job_gate_name(GATE_RUN_PREFIX, label);
    bool expects_queue = has_need || *c->conf.broker || c->conf.lend_gpus;
    int rc = expects_queue ? start_shim(c, &why) : 0;
    if (rc >= 0)
        rc = await_turn(c, name, &answer, &why);
    if (rc >= 0)
        return enter_queue(c, name, answer, e);
    if (has_need && (rc == ERR_INVALID || rc == ERR_LIMIT))
        return err_set(e, rc, "--need: %s", why.msg);
    if (expects_queue)
        fprintf(stderr, "reitos: " MSG_RUN_OUTSIDE_QUEUE_TEXT "\n", why.msg);
    return 0;
}
