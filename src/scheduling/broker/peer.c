/* Who is at the other end of a connection, and which processes it may name. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "broker/broker_own.h"

#define THREADS_PER_REQUEST 16 /* the cost of searching a container, for the rate limit */
#define STRANGER_IDLE_US (60 * SCHED_SECOND)

static bool needs_token(const struct broker_client *client, uid_t uid)
{
    char own_pod[POD_UID_SIZE];
    if (!client->broker->identities)
        return false;
    container_read_pod(getpid(), own_pod);
    bool is_other_pod = *client->pod && strcmp(client->pod, own_pod) != 0;
    return is_other_pod || client->depth != 0 || uid >= IDENTITY_FIRST_ID;
}

/* Until its hello, each pod has its own rate limit, so that it cannot use up that of its uid. */
static struct account *find_or_add_stranger(struct broker *b, const char *pod)
{
    autofree char *name = xasprintf("pod %s", *pod ? pod : "unknown");
    list_foreach_entry(struct account, stranger, &b->strangers, link) {
        if (!strcmp(stranger->name, name))
            return stranger;
    }
    struct account *stranger = xcalloc(1, sizeof *stranger);
    *stranger = (struct account){.uid = (uid_t)-1, .name = STEAL(name)};
    list_append(&b->strangers, &stranger->link);
    return stranger;
}

void peer_forget_strangers(struct broker *b, bool all)
{
    list_foreach(it, &b->strangers)
    {
        struct account *stranger = container_of(it, struct account, link);
        assert(!stranger->leases && !(all && stranger->clients));
        if (!all && (stranger->clients || sys.mono_us() - stranger->budget_us < STRANGER_IDLE_US))
            continue;
        list_remove(it);
        free(stranger->name);
        free(stranger);
    }
}

void peer_identify(struct broker_client *client, pid_t pid, uid_t uid)
{
    client->process = process_identify(pid);
    client->process.uid = uid;
    client->depth = container_depth(pid);
    if (!container_read_pod(pid, client->pod) || !process_alive(&client->process))
        client->depth = -1;
    client->needs_token = needs_token(client, uid);
    client->account = client->needs_token ? find_or_add_stranger(client->broker, client->pod)
                                          : account_get(client->broker, uid);
}

static int verify_token(struct broker_client *client, const json_t *hello, uid_t *ret_id,
                        struct err *e)
{
    const char *token = json_get_str(hello, "token", "");
    if (client->depth < 0)
        return err_set(e, ERR_DENIED, "the broker cannot see this process; run it with hostPID");
    if (!*token)
        return err_set(e, ERR_DENIED,
                       "a container needs a token from the Hub, in the file that "
                       "REITOS_BROKER_TOKEN_FILE names");
    int rc = identities_admit(client->broker->identities, token, client->pod, ret_id, e);
    if (rc == ERR_DENIED && e)
        return err_set(e, rc, "%s; restart your server from the Hub's control panel", e->msg);
    return rc;
}

int peer_authenticate(struct broker_client *client, const json_t *hello, struct err *e)
{
    uid_t id = 0;
    if (!client->needs_token)
        return 0;
    int rc = verify_token(client, hello, &id, e);
    client->is_refused = rc == ERR_DENIED;
    if (rc < 0)
        return rc;
    client->account->clients--;
    client->account = account_get(client->broker, id);
    client->account->clients++;
    client->process.uid = id; /* its leases are recorded with it */
    return 0;
}

uid_t peer_owner(const struct broker *b, const struct process *process)
{
    return identities_owner(b->identities, process->pid, process->uid);
}

void peer_find_processes(struct broker_client *client, pid_t *pids, size_t count,
                         struct process *out)
{
    size_t threads = container_translate(&client->process, pids, count);
    /* A client that is over its limit is disconnected at its next message. */
    account_spend(client->account, (unsigned)(threads / THREADS_PER_REQUEST));
    for (size_t i = 0; i < count; i++) {
        out[i] = pids[i] ? process_identify(pids[i]) : (struct process){0};
        if (out[i].pid && peer_owner(client->broker, &out[i]) != client->account->uid)
            out[i] = (struct process){0};
    }
}
