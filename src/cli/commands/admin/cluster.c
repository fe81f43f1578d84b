/* reitos cluster: options and actions. The work is done in cli/provision. */
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/core/api.h"
#include "cli/core/cli.h"
#include "cli/provision/cluster.h"
#include "cli/provision/provider.h"

static int run_remove(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    if (c->noperands != 2)
        return err_set(e, ERR_INVALID, "usage: reitos cluster remove NODE");
    autofree char *path = xasprintf("reitos/api/nodes/%s", c->operands[1]);
    int rc = api_call(c, "DELETE", path, NULL, &answer, e);
    if (rc >= 0)
        printf("Removed %s from the cluster\n", c->operands[1]);
    return rc < 0 ? rc : 0;
}

/* Each flag is also a first word of the option `workers`. */
static int run_up(struct cli *c, struct err *e)
{
    static const struct {
        const char *flag;
        const struct provider_ops *ops;
    } providers[] = {{"slurm", &slurm_provider}, {"kubernetes", &kubernetes_provider}};
    for (size_t i = 0; i < COUNTOF(providers); i++)
        if (cli_given(c, "on-demand") && cli_given(c, providers[i].flag))
            return on_demand_run(c, providers[i].ops, e);
    if (cli_given(c, "kubernetes"))
        return err_set(e, ERR_INVALID, "--kubernetes needs --on-demand");
    return slurm_up(c, e);
}

static int run_cluster(struct cli *c, struct err *e)
{
    static const struct {
        const char *name;
        cli_run_fn run;
    } actions[] = {{"init", cluster_run_init}, {"join", cluster_run_join},
                   {"remove", run_remove},     {"up", run_up},
                   {"down", slurm_down},       {"node", noderun_run}};
    for (size_t i = 0; i < COUNTOF(actions); i++)
        if (!strcmp(c->operands[0], actions[i].name))
            return actions[i].run(c, e);
    return err_set(e, ERR_INVALID,
                   "unknown action %.40s; use init, join, remove, up, down or node (`reitos nodes` "
                   "shows a running cluster)",
                   c->operands[0]);
}

static const struct cli_option options[] = {
    {"dir", 'd', "DIR", "cluster configuration folder, created by init (default: reitos-cluster)"},
    {"meta", 0, "URL", "init: use an existing etcd cluster (see reitosd --meta)"},
    {"bind", 0, "IP", "join, up --on-demand: address to listen on (default: the host's address)"},
    {"slurm", 0, NULL, "up, down: run nodes as Slurm jobs"},
    {"kubernetes", 0, NULL, "up --background: run GPU jobs as worker pods; node: be such a pod"},
    {"service", 0, "URL", "up --kubernetes: the JupyterHub service that creates the pods"},
    {"token-file", 0, "FILE", "up --kubernetes: this pod's token for that service"},
    {"on-demand", 0, NULL,
     "up: run a server here, and submit GPU jobs when cells need them; node: be such a job"},
    {"explicit-requests", 0, NULL, "up --on-demand: submit jobs only for cells that request a GPU"},
    {"background", 0, NULL,
     "up --on-demand: serve only kernels under REITOS, and exit with them; see the option workers"},
    {"max-jobs", 0, "N", "up --on-demand: jobs that one cell may run in (default: 10)"},
    {"time", 't', "TIME", "up: time limit of each job, in sbatch format"},
    {"partition", 'p', "NAME", "up: Slurm partition"},
    {"renew", 0, NULL, "up: submit a replacement when a job reaches its time limit"},
    {"idle", 0, "TIME",
     "up, node: stop a node that has run no cell for this long, such as 30m; with --on-demand, one "
     "that has leased no GPU (default: 5m; in a pod, 15m)"},
    {"notice", 0, "TIME",
     "up, node: start migrating kernels this long before the job's time limit (default: 5m, or a "
     "quarter of --time if that is less)"},
    {"root", 0, "DIR", "up: notebook folder (default: as configured for reitosd)"},
    {"deadline", 0, "SECONDS", "down: maximum time to wait (default: 600)"},
    {"name", 0, "NAME", "node: node name (default: slurm-JOB, or the host name)"},
    {"address", 0, "HOST",
     "node, up --on-demand: address that other nodes connect to (default: the host name)"},
    {"port", 0, "N", "node, up --on-demand: port at that address (default: a free one)"},
    {"successor", 0, "SCRIPT",
     "node: script to submit with sbatch when the job reaches its time limit"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_cluster = {
    .name = "cluster",
    .operands = "init HOST... | join FILE | remove NODE | up N | down | node",
    .summary = "create a cluster and add or remove nodes",
    .description =
        "init: run once, on any machine. Creates a certificate authority and, for each host (NAME "
        "or NAME=ADDRESS), a join file with its key and etcd configuration. The first five hosts "
        "are etcd members. To add hosts later, run init again in the same folder with --meta; the "
        "same certificate authority signs their keys.\n"
        "join: run on each host. Installs the join file and prints the commands to start.\n"
        "remove: removes a permanently stopped node from the cluster.\n"
        "up --slurm N [-- SBATCH_OPTIONS]: adds N nodes as Slurm jobs. Kernels migrate to other "
        "nodes before a job reaches its time limit.\n"
        "up --slurm --on-demand [-- SBATCH_OPTIONS]: runs a personal server in the foreground, on "
        "free ports, and submits a job when a cell uses a GPU. Needs no etcd or init.\n"
        "down --slurm [JOB...]: drains and stops the given jobs, or all of them.\n"
        "node [-- REITOSD_OPTIONS]: runs one node, for Slurm jobs and autoscalers. Creates a key, "
        "starts reitosd, and migrates the kernels on SIGTERM. Without --data, the node stores its "
        "data in $TMPDIR and deletes it on exit once it is replicated.",
    .examples =
        "reitos cluster init h1 h2=10.0.0.2 h3=10.0.0.3\n"
        "reitos cluster join h1.join\n"
        "reitos cluster remove h3\n"
        "reitos cluster up --slurm 3 --time 4:00:00 --idle 30m -- --gres=gpu:1 --mem=32G\n"
        "reitos cluster up --slurm --on-demand --partition gpu --time 4:00:00 -- --mem=32G\n"
        "reitos cluster down --slurm",
    .options = options,
    .min = 1,
    .max = -1,
    .run = run_cluster,
};
