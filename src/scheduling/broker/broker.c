/* The broker's life cycle and periodic work. */
#include <errno.h>
#include <libgen.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"
#include "device/device.h"
#include "lease/hotplug.h"
#include "lease/residency.h"
#include "lease/suspension.h"

#define TICK_MS 200
#define POLL_TICKS 5    /* between polls of NVML */
#define DRIVER_TICKS 15 /* between attempts to load a missing driver */
#define RECORD_TICKS 25 /* between writes of the metrics and of running leases' usage */

static void on_connection(uv_poll_t *poll, int status, int events)
{
    struct broker *b = poll->data;
    (void)status, (void)events;
    int fd = accept4(b->listener.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd >= 0)
        broker_client_open(b, fd);
    else if (errno == EMFILE || errno == ENFILE)
        uv_poll_stop(poll); /* until the next tick */
}

static void poll_devices(struct broker *b)
{
    struct err e = {0};
    int64_t now = sys.mono_us();
    if (!b->pool_ops && b->ticks % DRIVER_TICKS == 0)
        devices_retry_driver(hotplug_devices(b->lend));
    if (status_update_inventory(b, &e) < 0)
        log_warn("cannot write the inventory", "reason", e.msg, NULL);
    unleased_settle(b, now);
    status_send_capacity(b, NULL);
    running_usage_publish(b);
}

void broker_tick(void *arg)
{
    struct broker *b = arg;
    int64_t now = sys.mono_us();
    /* Time for which the broker was stalled does not count against holders. */
    int64_t elapsed_us = now - b->tick_us < SCHED_SECOND ? now - b->tick_us : SCHED_SECOND;
    b->tick_us = now;
    if (b->ticks % POLL_TICKS == 0)
        poll_devices(b);
    list_foreach_entry(struct broker_client, client, &b->clients, link) {
        if (client->hello_deadline_us && now > client->hello_deadline_us)
            broker_client_reject(client, "no hello was received in time");
    }
    list_foreach(it, &b->leases) lease_check_suspension(container_of(it, struct lease, link));
    list_foreach(it, &b->leases) revocation_check(container_of(it, struct lease, link), elapsed_us);
    if (b->pool_ops)
        b->pool_ops->tick(b);
    admin_tick(b);
    peer_forget_strangers(b, false);
    lend_look(b->lend);
    publish_records(b, b->ticks % RECORD_TICKS == 0);
    publish_decisions(b, true);
    if (b->ticks++ % RECORD_TICKS == 0)
        broker_write_metrics(b);
    if (!uv_is_active((uv_handle_t *)b->acceptor))
        uv_poll_start(b->acceptor, UV_READABLE, on_connection);
}

static int start_scheduler(struct broker *b, struct err *e)
{
    const struct conf *options = b->conf.options;
    autofree char *hotplug = NULL;
    bool simulated = false;
    int rc = b->conf.pool_ops ? b->conf.pool_ops->open(b, &hotplug, &simulated, e) : 0;
    if (rc < 0)
        return rc;
    b->pool_ops = b->conf.pool_ops;
    simulated |= options->simulated != 0;
    if (hotplug && simulated && options->lend_gpus)
        return err_set(e, ERR_CONFIG,
                       "a pool cannot mix simulated and real GPUs; omit --lend-gpus");
    struct lend_conf conf = {.data = b->data,
                             .policy = sched_policy(conf_policy(options)),
                             .quantum_us = conf_preempt_s(options) * SCHED_SECOND,
                             .savepoints = suspension_mode(options->lend_savepoints),
                             .loss_percent = (uint8_t)options->lend_max_loss,
                             .idle_contexts = (uint32_t)options->gpu_idle_contexts,
                             .exclusive = options->gpu_exclusive,
                             .half_life_us = options->lend_half_life * SCHED_SECOND,
                             .long_us = options->lend_long * SCHED_SECOND,
                             .hold_us = options->lend_hold * SCHED_SECOND,
                             .gpus = options->lend_gpus || !simulated,
                             .simulated = (uint32_t)options->simulated,
                             .groups = options->group_limit,
                             .ignore = options->gpu_ignore_processes,
                             .hotplug = hotplug,
                             .audit = &unleased_audit,
                             .arg = b};
    if (sched_limit_parse(options->user_limit, &conf.limit, e) < 0)
        return err_wrap(e, "user-limit");
    if (conf.limit.kernels || strstr(conf.groups, "kernels="))
        log_warn("the broker does not enforce kernels=; set that limit for the daemons", NULL);
    return lend_set(b->lend, &conf, e);
}

static int open_data(struct broker *b, struct err *e)
{
    struct stat st;
    int rc = fs_mkdirs(b->conf.data, 0755, e);
    if (rc < 0)
        return rc;
    b->data = realpath(b->conf.data, NULL);
    if (!b->data || stat(b->data, &st) < 0)
        return err_errno(e, errno, "%s", b->conf.data);
    if (st.st_uid != geteuid() || st.st_mode & S_IWOTH)
        return err_set(
            e, ERR_CONFIG,
            "%s: the data folder must belong to the broker's user and not be writable by everyone",
            b->data);
    if (!(st.st_mode & S_IXOTH))
        log_warn("other users cannot enter the data folder, so reitos usage fails for them", "data",
                 b->data, NULL);
    return ledger_open(b->data, &b->ledger, e);
}

static int open_socket(struct broker *b, struct err *e)
{
    autofree char *copy = xstrdup(b->conf.socket);
    autofree char *spec = xasprintf("unix:%s", b->conf.socket);
    int rc = fs_mkdirs(dirname(copy), 0755, e);
    if (rc == 0)
        rc = listener_open(spec, &b->listener, e);
    if (rc == 0 && chmod(b->conf.socket, 0666) < 0)
        rc = err_errno(e, errno, "%s", b->conf.socket);
    return rc;
}

int broker_open(uv_loop_t *loop, const struct broker_conf *conf, struct broker **ret, struct err *e)
{
    struct broker *b = xcalloc(1, sizeof *b);
    *b = (struct broker){.loop = loop, .conf = *conf, .lend = lend_new(loop), .listener.fd = -1};
    list_init(&b->accounts);
    list_init(&b->strangers);
    list_init(&b->clients);
    list_init(&b->leases);
    list_init(&b->intrusions);
    list_init(&b->admin.calls);
    list_init(&b->admin.kills);
    if (conf->token_key_file)
        device_serve_node();
    int rc = open_data(b, e);
    if (rc == 0 && conf->token_key_file) /* first, because quotas are restored by group */
        rc = identities_open(b->data, conf->token_key_file, &b->identities, e);
    if (rc == 0)
        rc = start_scheduler(b, e);
    if (rc == 0 && b->pool_ops)
        b->pool_ops->start(b);
    if (rc == 0 && conf->site)
        rc = site_open(loop, conf->site, conf->host_name, conf->options, b->lend, &b->site, e);
    if (rc == 0)
        rc = open_socket(b, e);
    if (rc == 0)
        rc = status_update_inventory(b, e);
    if (rc == 0)
        rc = admin_open(b, e);
    if (rc < 0) {
        broker_close(b);
        return rc;
    }
    recovery_restore(b);
    admin_load_shares(b);
    terms_apply(b); /* for the users whose leases were restored */
    b->serving = true;
    b->acceptor = xcalloc(1, sizeof *b->acceptor);
    uv_poll_init(loop, b->acceptor, b->listener.fd);
    b->acceptor->data = b;
    b->tick_us = sys.mono_us();
    b->ticker =
        loop_timer_start(loop, 0, TICK_MS, broker_tick, b); /* polls, then starts accepting */
    *ret = b;
    return 0;
}

static void free_handle(uv_handle_t *handle)
{
    free(handle);
}

void broker_close(struct broker *b)
{
    loop_timer_stop(b->ticker);
    relay_stop(b->admin.relay);
    site_close(STEAL(b->site));
    if (b->acceptor)
        uv_close((uv_handle_t *)b->acceptor, free_handle);
    listener_close(&b->listener);
    if (b->pool_ops)
        STEAL(b->pool_ops)->close(b);
    loop_drain(b->loop);
    if (b->serving)
        admin_save_shares(b);
    loop_drain(b->loop);
    publish_records(b, true);
    list_foreach_entry(struct lease, lease, &b->leases, link) {
        /* A paused lease has no record, so its usage is logged now. */
        if (loan_state(&lease->loan) == LOAN_STOPPED)
            lease_vacate(lease);
        lease_free(lease);
    }
    list_foreach(it, &b->clients) broker_client_close(container_of(it, struct broker_client, link));
    unleased_settle(b, INT64_MAX);
    running_usage_publish(b);
    admin_close(b);
    list_foreach_entry(struct account, account, &b->accounts, link) {
        json_decref(account->memberships);
        free(account->name);
        free(account);
    }
    loop_timer_stop(b->publisher);
    lend_free(b->lend);
    peer_forget_strangers(b, true);
    identities_close(b->identities);
    ledger_close(b->ledger);
    json_decref(b->inventory);
    free(b->data);
    free(b);
}
