#include "gateway/kernels/vscode_session.h"

#include "base/alloc.h"
#include "base/log.h"
#include "wire/vscode.h"

#define RESTART_MS 30000

static void on_restarted(void *arg, const struct err *e, json_t *reply)
{
    (void)arg, (void)reply;
    if (e)
        log_warn("cannot resume a notebook of VS Code", "reason", e->msg, NULL);
}

void vscode_session_observe(struct kernel *k, struct jmsg *request)
{
    struct gw *gw = k->gw;
    if (k->unused && vscode_is_cell(request))
        k->unused = false;
    /* A cluster knows notebooks only by their paths below its root. */
    if (gw->cluster || !gw->shim || !kernel_notebook(k))
        return;
    autofree char *path = vscode_notebook(request);
    struct stat st;
    bool is_named = json_object_get(json_array_get(kernel_sessions(k), 0), "file");
    if (!path || is_named || fs_stat(&gw->root, kernel_notebook(k), &st, NULL) >= 0)
        return;
    json_t *sessions = json_deep_copy(kernel_sessions(k));
    json_set_str(json_array_get(sessions, 0), "file", path);
    kernel_set_sessions(k, sessions);
    /* A file on another machine cannot be compared with the history, which is then only offered. */
    if (!k->unused || !gw->conf->resume_kernels || !gw->statechan || stat(path, &st) < 0)
        return;
    /* A process asks for the state when it starts, and this one started without its notebook. */
    shimc_call(gw->shim, json_pack("{s:s,s:s,s:b}", "op", "restart", "k", k->id, "resume", 1),
               RESTART_MS, on_restarted, NULL);
}
