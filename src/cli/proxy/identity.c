#include "cli/proxy/identity.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/process/stop_cause.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/served.h"
#include "cli/proxy/launch.h"

#define SHIM_MS 15000
#define RESTARTED_SUFFIX ".restarted"

static bool is_file(const char *path)
{
    struct stat st;
    return stat(path, &st) == 0 && S_ISREG(st.st_mode);
}

static bool set_notebook(struct identity *i, const char *name)
{
    struct served at;
    served_find(i->cli, name, &at);
    autojson json_t *path = json_string(at.file); /* NULL unless it is UTF-8 */
    served_free(&at);
    return json_object_set(i->annotation, "notebook", path) == 0 &&
           json_object_set(i->annotation, "path", path) == 0;
}

void identity_init(struct identity *i, const struct cli *c, const char *kernel_name,
                   const char *connection_file)
{
    const char *session = sys.env("JPY_SESSION_NAME");
    *i = (struct identity){.cli = c, .session_file = xasprintf("%s.notebook", connection_file)};
    i->id_file = xasprintf("%s.id", connection_file);
    sys_uuid(i->id);
    client_end_init(&i->end, connection_file);
    i->annotation = json_pack("{s:s,s:s,s:s}", "path", "", "owner", "reitos kernel-proxy",
                              "kernel_name", kernel_name);
    /* Consoles and unsaved notebooks have a name but no file, and get a history of their own. */
    if (session && !(is_file(session) && set_notebook(i, session)))
        json_set_str(i->annotation, "path", session);
}

bool identity_is_interactive(const struct identity *i)
{
    return json_get_bool(i->annotation, "interactive", 0);
}

int identity_claim(struct identity *i, const char *connection_file, bool keeps_id, struct err *e)
{
    autofree char *id = launch_kernel_id(connection_file);
    autojson json_t *reply = NULL;
    if (!id)
        return 0;
    assert(strlen(id) + 1 == sizeof i->id && !i->marker);
    autobuf struct buf previous = BUF_INIT(PATH_MAX);
    if (fs_read_path(i->id_file, previous.max, &previous, NULL) < 0 || !previous.len)
        buf_add(&previous, "%s", id);
    if (!keeps_id) {
        memcpy(i->id, id, sizeof i->id);
        IGNORE_RESULT(unlink(i->id_file)); /* most kernels have none */
    } else if (fs_write_path(i->id_file, i->id, strlen(i->id), 0600, e) < 0) {
        return e->code;
    }
    json_t *stop =
        json_pack("{s:s,s:s,s:s}", "op", "stop", "k", buf_str(&previous), "cause", STOP_CRASH);
    int rc = ask_shim(i->cli, stop, SHIM_MS, &reply, e);
    if (rc < 0 && rc != ERR_NOT_FOUND && rc != ERR_UNAVAILABLE)
        return err_wrap(e, "cannot stop the previous kernel %s", id);
    i->marker = xasprintf("%s/run/proxy-%s", i->cli->conf.data, id);
    autofd int fd = open(i->marker, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 && errno != EEXIST)
        return err_errno(e, errno, "%s", i->marker);
    i->restore = fd < 0 && !keeps_id; /* otherwise it resumes its notebook */
    autofree char *restarted = xasprintf("%s" RESTARTED_SUFFIX, i->marker);
    i->is_restart = unlink(restarted) == 0;
    /* Batch tools may name the notebook too, but only a server puts an ID in the file's name. */
    if (json_object_get(i->annotation, "notebook")) {
        json_set_bool(i->annotation, "interactive", true);
        i->resume = i->cli->conf.resume_kernels && !i->is_restart;
    }
    return 0;
}

/* A process asks for the state when it starts, and this one started before its notebook was known.
 */
static int restart_to_resume(struct identity *i, struct err *e)
{
    autojson json_t *status = NULL, *reply = NULL;
    autofree char *route = xasprintf("reitos/api/kernels/%s/status", i->id);
    int rc = api_call(i->cli, "GET", route, NULL, &status, e);
    const char *cause = json_get_str(json_object_get(status, "restorable"), "cause", NULL);
    if (rc < 0 || !cause || !stop_cause_resumes(cause))
        return rc < 0 ? rc : 0;
    i->relaunched = true;
    json_t *restart =
        json_pack("{s:s,s:s,s:b,s:i}", "op", "restart", "k", i->id, "resume", 1, "wait_s", 0);
    return ask_shim(i->cli, restart, SHIM_MS, &reply, e);
}

bool identity_name(struct identity *i, const char *path, const char *session)
{
    if (json_object_get(i->annotation, "notebook") || !set_notebook(i, path))
        return false;
    json_set_bool(i->annotation, "interactive", true);
    if (session)
        i->is_restart |= client_end_is_restart(i->cli->conf.data, session);
    /* A file on another machine cannot be compared with the history, which is then only offered. */
    i->resume = i->cli->conf.resume_kernels && !i->is_restart && !i->restore && is_file(path);
    return true;
}

bool identity_name_from_server(struct identity *i)
{
    autobuf struct buf path = BUF_INIT(PATH_MAX);
    return fs_read_path(i->session_file, path.max, &path, NULL) >= 0 && is_file(buf_str(&path)) &&
           identity_name(i, buf_str(&path), NULL);
}

int identity_annotate(const struct identity *i, struct err *e)
{
    autojson json_t *reply = NULL;
    json_t *annotate =
        json_pack("{s:s,s:s,s:O}", "op", "annotate", "k", i->id, "annotation", i->annotation);
    return ask_shim(i->cli, annotate, SHIM_MS, &reply, e);
}

int identity_bind(struct identity *i, bool is_unused, struct err *e)
{
    autojson json_t *versions = NULL;
    int rc = identity_annotate(i, e);
    if (rc < 0)
        return rc;
    /* A kernel joins a notebook's history only before its first save. The daemon answers this
     * query after it has looked that history up. */
    autofree char *route = xasprintf("reitos/api/kernels/%s/versions?limit=1", i->id);
    rc = api_call(i->cli, "GET", route, NULL, &versions, e);
    if (rc < 0 || !i->resume || !is_unused)
        return rc < 0 && rc != ERR_NOT_FOUND ? rc : 0;
    return restart_to_resume(i, e);
}

void identity_release(struct identity *i, bool restart)
{
    autofree char *marker = STEAL(i->marker);
    if (!marker)
        return;
    if (!restart) {
        IGNORE_RESULT(unlink(i->session_file)); /* most kernels have none */
        IGNORE_RESULT(unlink(i->id_file));      /* likewise */
    }
    autofree char *restarted = xasprintf("%s" RESTARTED_SUFFIX, marker);
    if ((restart ? rename(marker, restarted) : unlink(marker)) < 0 && errno != ENOENT)
        log_warn("cannot remove a file", "path", marker, "reason", strerror(errno), NULL);
}

int identity_flush(const struct identity *i, struct err *e)
{
    autojson json_t *question = json_pack("{s:s}", "what", "flush"), *empty = json_object();
    autojson json_t *versions = NULL, *mirror = NULL;
    autofree char *route = xasprintf("reitos/api/kernels/%s/versions", i->id);
    int rc = api_call(i->cli, "POST", route, question, &versions, e);
    if (rc >= 0)
        rc = api_call(i->cli, "POST", "reitos/api/mirror/flush", empty, &mirror, e);
    /* There is nothing to wait for without versions, or if the daemon is stopping too. */
    return rc == ERR_NOT_FOUND || rc == ERR_UNAVAILABLE ? 0 : rc;
}

void identity_free(struct identity *i)
{
    json_decref(i->annotation);
    free(i->marker);
    free(i->session_file);
    free(i->id_file);
    client_end_free(&i->end);
}
