/* Connections to the broker: identity, limits and the dispatch of messages. */
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"

#define CLIENTS_PER_USER 32
#define HELLO_TIMEOUT_US (10 * SCHED_SECOND)
#define LOG_INTERVAL_US (10 * SCHED_SECOND)
/* In requests, for the rate limit. */
#define CONNECTION_COST 5
#define STATUS_COST 5
#define HISTORY_COST 100

void broker_client_close(struct broker_client *client)
{
    list_foreach_entry(struct lease, lease, &client->broker->leases, link) {
        if (lease->client == client)
            lease_detach(lease);
    }
    if (client->broker->pool_ops)
        client->broker->pool_ops->forget_client(client);
    admin_forget_client(client);
    client->account->clients--;
    list_remove(&client->link);
    broker_link_close(client->connection);
    json_decref(client->capacity);
    json_decref(client->allowance);
    json_decref(client->kernels);
    free(client);
}

void broker_client_reject(struct broker_client *client, const char *why)
{
    struct account *account = client->account;
    account->totals.rejections++;
    if (sys.mono_us() - account->logged_us > LOG_INTERVAL_US) {
        account->logged_us = sys.mono_us();
        log_warn("disconnecting a client", "user", account->name, "reason", why, NULL);
    }
    broker_link_send(client->connection, json_pack("{s:s,s:s,s:b}", "op", "error", "text", why,
                                                   "refused", client->is_refused));
    broker_client_close(client);
}

static int receive_hello(struct broker_client *client, const json_t *message, struct err *e)
{
    if (strcmp(json_get_str(message, "op", ""), "hello") != 0 ||
        json_get_int(message, "version", 0) != BROKER_PROTOCOL)
        return err_set(e, ERR_PROTOCOL,
                       "expected a hello of protocol %d; use the broker's version of REITOS",
                       BROKER_PROTOCOL);
    int rc = peer_authenticate(client, message, e);
    if (rc < 0)
        return rc;
    if (client->account->clients > CLIENTS_PER_USER)
        return err_set(e, ERR_LIMIT, "too many connections from this user");
    client->hello_deadline_us = 0;
    broker_link_send(client->connection, json_incref(client->broker->inventory));
    json_object_clear(client->account->memberships);
    client->account->is_administrator = admin_is_authorized(client->broker, client->account);
    terms_apply(client->broker);
    terms_send_allowances(client->broker, client);
    status_send_capacity(client->broker, client);
    return 0;
}

/* The client has reported all its leases, so its others ended while it was disconnected. */
static void close_unreported_leases(struct broker_client *client)
{
    list_foreach_entry(struct lease, lease, &client->broker->leases, link) {
        if (!lease->client && !memcmp(&lease->owner, &client->process, sizeof lease->owner))
            lease_close(lease);
    }
}

static void receive_pool_request(struct broker_client *client, json_t *message)
{
    if (!client->broker->pool_ops) {
        broker_link_send(client->connection,
                         json_pack("{s:s,s:s,s:s}", "op", "pool", "error", "UNAVAILABLE", "text",
                                   "the broker has no pool; start it with --pool URL, or with "
                                   "--pool simulated to try it"));
        return;
    }
    client->broker->pool_ops->receive(client, message);
}

int broker_client_receive(void *client, json_t *message, struct err *e)
{
    struct broker_client *c = client;
    const char *op = json_get_str(message, "op", "");
    bool status = !strcmp(op, "status"), history = json_get_bool(message, "history", 0);
    bool pool = !strcmp(op, "pool"), admin = !strcmp(op, "admin");
    if (!account_spend(c->account, history ? HISTORY_COST : status || admin ? STATUS_COST : 1))
        return err_set(e, ERR_LIMIT, "too many requests from this user");
    if (c->hello_deadline_us)
        return receive_hello(c, message, e);
    if (!strcmp(op, "report"))
        return lease_receive_report(c, message, e);
    if (!strcmp(op, "synced")) {
        close_unreported_leases(c);
        return 0;
    }
    if (!strcmp(op, "shim")) {
        c->is_shim = true;
        return 0;
    }
    if (!strcmp(op, "kernel"))
        return workloads_receive(c, message, e);
    if (!status && !pool && !admin)
        return err_set(e, ERR_PROTOCOL, "unknown operation");
    if (broker_link_congested(c->connection))
        return err_set(e, ERR_LIMIT, "the client does not read its replies");
    if (admin) {
        admin_receive(c, message);
        return 0;
    }
    if (pool) {
        receive_pool_request(c, message);
        return 0;
    }
    lend_refresh_figures(c->broker->lend);
    status_send_capacity(c->broker, c); /* so that the client acts on what it is shown */
    broker_link_send(c->connection, json_pack("{s:s,s:I,s:o}", "op", "status", "id",
                                              (json_int_t)json_get_int(message, "id", 0), "model",
                                              status_model(c, history)));
    return 0;
}

static void on_failed(void *client, const struct err *why)
{
    if (why->code == ERR_GONE)
        broker_client_close(client);
    else
        broker_client_reject(client, why->msg);
}

struct broker_client *broker_client_open(struct broker *b, int fd)
{
    static const struct broker_link_ops ops = {BROKER_REQUEST_MAX, broker_client_receive,
                                               on_failed};
    static const struct broker_link_ops large_ops = {BROKER_LARGE_REQUEST_MAX,
                                                     broker_client_receive, on_failed};
    struct ucred peer;
    socklen_t size = sizeof peer;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) < 0) {
        close(fd);
        return NULL;
    }
    struct broker_client *client = xcalloc(1, sizeof *client);
    client->broker = b;
    client->kernels = json_object();
    peer_identify(client, peer.pid, peer.uid);
    client->hello_deadline_us = sys.mono_us() + HELLO_TIMEOUT_US;
    bool is_large = b->pool_ops || client->needs_token;
    client->connection = broker_link_open(b->loop, fd, is_large ? &large_ops : &ops, client);
    list_append(&b->clients, &client->link);
    if (++client->account->clients > CLIENTS_PER_USER ||
        !account_spend(client->account, CONNECTION_COST)) {
        broker_client_reject(client, "too many connections from this user");
        return NULL;
    }
    return client;
}
