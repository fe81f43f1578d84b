/* reitos broker: runs the host's broker in the foreground. */
#include "broker/broker.h"

#include <signal.h>
#include <stdbool.h>
#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/process/service_notify.h"
#include "cli/core/cli.h"
#include "pools/broker/pool_host.h"

#define DEFAULT_DATA "/var/lib/reitos-broker"
#define DEFAULT_REVOKE_AFTER_S 600
#define DEFAULT_POOL_TIMEOUT_S 60
#define DEFAULT_POOL_IDLE_S 300

static bool is_daemon_option(const char *option)
{
#define X(field, name, type, def, meta, help) name "|"
    return conf_word(CONF_LIST(X), option);
#undef X
}

/* The configured data folder belongs to a daemon, so only the flag sets the broker's. */
static int load_options(struct cli *c, struct err *e)
{
    char *argv[CLI_VALUES_MAX + 3] = {xstrdup("reitos"), xstrdup("--data=" DEFAULT_DATA)};
    int argc = 2, used;
    for (int i = 0; i < c->nvalues; i++) {
        const struct cli_argument *given = &c->values[i];
        if (is_daemon_option(given->option->name))
            argv[argc++] = xasprintf("--%s=%s", given->option->name,
                                     given->option->meta ? given->value : "true");
    }
    int rc = conf_load(&c->conf, argc, argv, &used, e);
    while (argc)
        free(argv[--argc]);
    return rc;
}

static void on_signal(uv_signal_t *handle, int number)
{
    (void)number;
    uv_stop(handle->loop);
}

static int serve(const struct broker_conf *conf, struct err *e)
{
    static const int numbers[] = {SIGTERM, SIGINT};
    uv_signal_t signals[COUNTOF(numbers)];
    uv_loop_t loop;
    struct broker *broker;
    umask(022); /* all users read the inventory and the usage log */
    signal(SIGXFSZ, SIG_IGN);
    uv_loop_init(&loop);
    for (size_t i = 0; i < COUNTOF(numbers); i++) {
        uv_signal_init(&loop, &signals[i]);
        uv_signal_start(&signals[i], on_signal, numbers[i]);
    }
    int rc = broker_open(&loop, conf, &broker, e);
    if (rc == 0) {
        log_info("broker started", "socket", conf->socket, "data", conf->data, NULL);
        struct err why = {0};
        if (service_notify_ready(&why) < 0)
            log_warn("cannot report readiness to systemd", "reason", why.msg, NULL);
        uv_run(&loop, UV_RUN_DEFAULT);
        broker_close(broker);
    }
    loop_fini(&loop);
    return rc;
}

static int read_pool_options(const struct cli *c, struct pool_host_conf *conf, struct err *e)
{
    int64_t timeout_s = 0, idle_s = 0;
    for (int i = 0; i < c->nvalues && !cli_given(c, "pool"); i++)
        if (text_starts_with(c->values[i].option->name, "pool-"))
            return err_set(e, ERR_INVALID, "--%s needs --pool", c->values[i].option->name);
    if (cli_nth(c, "pool", 1))
        return err_set(e, ERR_INVALID, "give --pool once, with the URLs separated by commas");
    int rc = cli_number(c, "pool-timeout", DEFAULT_POOL_TIMEOUT_S, &timeout_s, e);
    if (rc < 0 || (rc = cli_number(c, "pool-idle", DEFAULT_POOL_IDLE_S, &idle_s, e)) < 0)
        return rc;
    if (timeout_s < 1 || timeout_s > POOL_QUEUE_TIMEOUT_S)
        return err_set(e, ERR_INVALID, "--pool-timeout must be from 1 to %d seconds",
                       POOL_QUEUE_TIMEOUT_S);
    conf->is_shared = cli_given(c, "pool-shared");
    conf->idle_us = idle_s * 1000000;
    conf->pool = (struct pool_conf){.urls = cli_value(c, "pool"),
                                    .credentials = cli_value(c, "pool-credentials"),
                                    .ca = cli_value(c, "pool-ca"),
                                    .system = cli_value(c, "pool-system"),
                                    .peer_to_peer = cli_given(c, "pool-p2p"),
                                    .shares_drives = cli_given(c, "pool-share-drives"),
                                    .quota = cli_value(c, "pool-limit"),
                                    .owners = cli_value(c, "pool-owners"),
                                    .hook = cli_value(c, "pool-hook"),
                                    .timeout_us = timeout_s * 1000000};
    return 0;
}

static int run_broker(struct cli *c, struct err *e)
{
    int64_t revoke_s = 0, unleased_s = 0;
    int rc = load_options(c, e);
    if (rc == 0)
        rc = cli_number(c, "revoke-after", DEFAULT_REVOKE_AFTER_S, &revoke_s, e);
    if (rc == 0)
        rc = cli_number(c, "unleased-timeout", 0, &unleased_s, e);
    if (rc < 0)
        return rc;
    log_setup(LOG_INFO, !strcmp(c->conf.log, "json"), "reitos-broker");
    const char *configured = *c->conf.broker ? c->conf.broker : CONF_BROKER_SOCKET;
    struct pool_host_conf pool = {0};
    struct broker_conf conf = {.options = &c->conf,
                               .socket =
                                   cli_given(c, "socket") ? cli_value(c, "socket") : configured,
                               .data = c->conf.data,
                               .site = cli_value(c, "site"),
                               .admin_group = cli_value(c, "admin-group"),
                               .token_key_file = cli_value(c, "token-key"),
                               .host_name = cli_value(c, "host-name"),
                               .metrics_file = cli_value(c, "metrics-file"),
                               .revoke_after_us = revoke_s * 1000000,
                               .unleased_timeout_us = unleased_s * 1000000,
                               .pool_ops = cli_given(c, "pool") ? &pool_host_broker_ops : NULL,
                               .pool = &pool};
    rc = read_pool_options(c, &pool, e);
    return rc < 0 ? rc : serve(&conf, e);
}

static const struct cli_option options[] = {
    {"socket", 0, "PATH", "socket to listen on (default: " CONF_BROKER_SOCKET ")"},
    {"admin-group", 0, "GROUP", "Unix group whose members may use reitos admin, besides root"},
    {"token-key", 0, "FILE",
     "identify the users of pods by tokens that JupyterHub signs with this key"},
    {"host-name", 0, "NAME",
     "this host's name in reitos admin (default: from --site, or the system's)"},
    {"revoke-after", 0, "SECONDS",
     "terminate an idle holder that blocks others for this long (default: 600); 0: never"},
    {"unleased-timeout", 0, "SECONDS",
     "terminate processes that use a GPU without a lease for this long (default: never)"},
    {"metrics-file", 0, "FILE", "where to write Prometheus metrics (default: DATA/metrics.prom)"},
    {"site", 0, "DIR", "apply limits across hosts, with the folder written by reitos site join"},
    {"pool", 0, "URL,...",
     "Liqid or Redfish services of a composable fabric, or the word simulated"},
    {"pool-credentials", 0, "FILE", "file of mode 600 with USER:PASSWORD for the fabric"},
    {"pool-ca", 0, "FILE", "certificate authority of the fabric (default: the system's)"},
    {"pool-system", 0, "NAME", "this host's name in the fabric (default: the host name)"},
    {"pool-p2p", 0, NULL, "enable GPU peer-to-peer transfers in a Liqid fabric"},
    {"pool-limit", 0, "LIMIT", "per-user quota of composed devices, such as 'gpu=4 nvme=2'"},
    {"pool-owners", 0, "USER: DEVICE...;...", "users who have priority on contributed devices"},
    {"pool-shared", 0, NULL,
     "let all users lease composed GPUs, not only the one who composed them"},
    {"pool-share-drives", 0, NULL,
     "give a used drive to other users too, as when --pool-hook erases it"},
    {"pool-hook", 0, "PROGRAM",
     "run after an attach and before a detach, or none (default: drain GPUs with nvidia-smi)"},
    {"pool-timeout", 0, "SECONDS", "deadline for each step of a change (default: 60)"},
    {"pool-idle", 0, "SECONDS",
     "return a GPU attached for queued cells after this idle time (default: 300); 0: attach none"},
    {"config", 0, "FILE", "configuration file for the options below, in the daemon's format"},
    {"lend-policy", 0, "interactive|on-demand|fair-share|las", "queue order"},
    {"lend-preempt", 0, "SECONDS", "pause a GPU cell after this time for cells that have run less"},
    {"lend-savepoints", 0, "auto|always|off", "when to preempt a run through its savepoint"},
    {"lend-max-loss", 0, "PERCENT", "share of a long run's time that hand-overs may take"},
    {"lend-half-life", 0, "SECONDS", "fair-share: half-life of past usage"},
    {"lend-long", 0, "SECONDS", "las: run time after which a cell may be paused"},
    {"lend-hold", 0, "SECONDS", "maximum duration of %reitos hold"},
    {"user-limit", 0, "LIMIT", "per-user quota, such as 'gpu=2 gpu-hours=40/7d'"},
    {"group-limit", 0, "GROUP: LIMIT;...", "quotas shared by the members of Unix groups"},
    {"lend-gpus", 0, NULL, "share the host's GPUs (default, unless devices are simulated)"},
    {"gpu-idle-contexts", 0, "N", "idle kernels on each GPU for whose contexts room is left"},
    {"gpu-exclusive", 0, NULL,
     "give each kernel a whole GPU in turn, instead of sharing by memory"},
    {"gpu-ignore-processes", 0, "NAME,...", "programs that may use a GPU without a lease"},
    {"simulated-devices", 0, "N", "number of simulated GPUs"},
    {"log", 0, "text|json", "format of the log on stderr"},
    CLI_OPTIONS_END};

const struct cli_command cli_broker = {
    .name = "broker",
    .operands = "",
    .summary = "share the host's GPUs between all users through one queue",
    .description = "Runs in the foreground, normally as root from reitos-broker.service. Daemons "
                   "and commands find a broker at the default socket by themselves. The default "
                   "data folder is " DEFAULT_DATA ".",
    .examples = "reitos broker --lend-policy fair-share --user-limit 'gpu=2 gpu-hours=40/7d'",
    .options = options,
    .flags = CLI_NO_CONF,
    .run = run_broker,
};
