/* The operations `job` and `run` of shim/shim.h, with which `reitos run` and its scripts take part
 * in the queue. */
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "gpu/job_cores.h"
#include "gpu/job_runs.h"
#include "shim/shim_own.h"

/* Returns the ID in this process's namespace, or 0. */
static pid_t peer_pid(struct client *c)
{
    struct ucred peer;
    socklen_t size = sizeof peer;
    int fd;
    if (c->guest || uv_fileno((uv_handle_t *)&c->pipe, &fd) < 0 ||
        getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) < 0)
        return 0;
    return peer.pid;
}

int shim_job_request(struct client *c, const json_t *request, json_t *result, struct err *e)
{
    const char *text = json_get_str(request, "need", NULL);
    struct sched_need need = {.share = SCHED_WHOLE};
    autofree char *wait = NULL;
    gpu_host_describe(c->shim->host.gpus, result);
    json_set_str(result, "socket", c->shim->socket_path);
    if (!text)
        return 0;
    int rc = need_parse(text, strlen(text), &need, e);
    if (rc < 0)
        return rc;
    if (need.devices || !need.cores)
        return err_set(e, ERR_INVALID,
                       "request cores, as in cpu=4; a script gets GPUs when it first uses them");
    rc = job_cores_request(c->shim->host.gpus, json_get_str(request, "job", ""), peer_pid(c), &need,
                           &wait, e);
    if (rc == 0)
        json_set_str(result, "wait", wait ? wait : "");
    return rc < 0 ? rc : 0;
}

static void ask_run(void *client, int64_t deadline_us)
{
    autojson json_t *head =
        json_pack("{s:s,s:I}", "op", "step_aside", "deadline_us", (json_int_t)deadline_us);
    client_send(client, head);
}

static void let_run_proceed(void *client)
{
    autojson json_t *head = json_pack("{s:s}", "op", "proceed");
    client_send(client, head);
}

static struct job_offer read_offer(const json_t *report)
{
    return (struct job_offer){.ranks = json_get_int(report, "ranks", 0),
                              .save_s = json_number_value(json_object_get(report, "save_s")),
                              .restart_s = json_number_value(json_object_get(report, "restart_s"))};
}

int shim_run_report(struct client *c, const json_t *report, struct err *e)
{
    static const struct job_run_ops ops = {.ask = ask_run, .proceed = let_run_proceed};
    const char *event = json_get_str(report, "event", "");
    if (!c->run)
        c->run =
            job_run_open(c->shim->host.gpus, json_get_str(report, "job", ""), peer_pid(c), &ops, c);
    if (!c->run)
        return err_set(e, ERR_INVALID, "invalid name of a job");
    if (!strcmp(event, "offer"))
        job_run_offer(c->run, read_offer(report));
    else if (!strcmp(event, "declined"))
        job_run_decline(c->run);
    else if (!strcmp(event, "leaving"))
        job_run_leave(c->run);
    else if (!strcmp(event, "replaced"))
        job_run_replaced(c->run);
    else
        return err_set(e, ERR_INVALID, "unknown event %.64s", event);
    return 0;
}
