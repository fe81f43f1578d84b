/* Drives a checkpointer for test_checkpointer.py:  checkpointer_tool HELPER TIMEOUT_S FOLDER
 * Standard input is a SOCK_SEQPACKET socket. Each packet is one JSON object. */
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/formats/json.h"
#include "gpu/checkpointer.h"
#include "proc/kproc.h"

static void send_json(json_t *message)
{
    autofree char *text = json_dumps(message, 0);
    if (send(0, text, strlen(text), 0) < 0)
        abort();
    json_decref(message);
}

static void on_done(void *arg, const struct checkpoint_reply *reply)
{
    autojson json_t *request = arg;
    send_json(json_pack("{s:O,s:i,s:s,s:I}", "pid", json_object_get(request, "pid"), "result",
                        reply->result, "reason", reply->reason, "bytes", (json_int_t)reply->bytes));
}

static void submit(struct checkpointer *c, enum checkpoint_action action, json_t *request)
{
    struct checkpoint_command command = {.action = action,
                                         .pid = (int32_t)json_get_int(request, "pid", 0),
                                         .bytes = (uint64_t)json_get_int(request, "bytes", 0)};
    snprintf(command.gpu, sizeof command.gpu, "%s", json_get_str(request, "gpu", ""));
    snprintf(command.move_to, sizeof command.move_to, "%s", json_get_str(request, "move_to", ""));
    checkpointer_submit(c, command, on_done, json_incref(request));
}

static void on_request(uv_poll_t *poll, int status, int events)
{
    struct checkpointer *c = poll->data;
    char text[1024];
    (void)status, (void)events;
    ssize_t size = recv(0, text, sizeof text, 0);
    if (size <= 0)
        exit(0);
    autojson json_t *request = json_loadb(text, (size_t)size, 0, NULL);
    const char *op = json_get_str(request, "op", "");
    if (!strcmp(op, "release"))
        submit(c, CHECKPOINT_RELEASE, request);
    else if (!strcmp(op, "restore"))
        submit(c, CHECKPOINT_RESTORE, request);
    else if (!strcmp(op, "prepare"))
        checkpointer_prepare(c);
    else if (!strcmp(op, "stop_idle"))
        checkpointer_stop_idle(c);
    else
        send_json(json_pack("{s:b,s:s?}", "can_move", checkpointer_can_move(c), "unavailable",
                            checkpointer_unavailable(c)));
}

int main(int argc, char **argv)
{
    uv_loop_t *loop = uv_default_loop();
    uv_poll_t poll;
    if (argc != 4 || kproc_setup(loop, NULL) < 0)
        return 2;
    struct checkpointer *c = checkpointer_new(loop, argv[1], "/dev/null", argv[3]);
    checkpointer_set_timeout(c, strtol(argv[2], NULL, 10));
    uv_poll_init(loop, &poll, 0);
    poll.data = c;
    uv_poll_start(&poll, UV_READABLE, on_request);
    return uv_run(loop, UV_RUN_DEFAULT);
}
