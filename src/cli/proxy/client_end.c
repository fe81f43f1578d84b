#include "cli/proxy/client_end.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/err.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/process/stop_cause.h"
#include "base/sys.h"
#include "cli/proxy/launch.h"

#define LAUNCH_PREFIX "launch-"

void client_end_init(struct client_end *c, const char *connection_file)
{
    const char *server_pid = sys.env("JPY_PARENT_PID");
    *c = (struct client_end){0};
    c->cull_file = xasprintf("%s.idle", connection_file);
    if (!server_pid)
        return;
    int folder_length = (int)(basename(connection_file) - connection_file);
    autofree char *file =
        xasprintf("%.*sjpserver-%s.json", folder_length, connection_file, server_pid);
    if (access(file, F_OK) == 0)
        c->server_file = STEAL(file);
}

/* ServerApp._cleanup() removes the server's file before it shuts the kernels down. */
const char *client_end_by_server(const struct client_end *c)
{
    if (c->server_file && access(c->server_file, F_OK) < 0)
        return STOP_SERVER;
    return access(c->cull_file, F_OK) == 0 ? STOP_IDLE : NULL;
}

/* Also removes the files of windows that were closed. */
static bool find_launch(const char *run, const char *suffix)
{
    bool found = false;
    DIR *folder = opendir(run);
    if (!folder)
        return false;
    for (struct dirent *entry; (entry = readdir(folder));) {
        if (!text_starts_with(entry->d_name, LAUNCH_PREFIX))
            continue;
        char *rest;
        long pid = strtol(entry->d_name + strlen(LAUNCH_PREFIX), &rest, 10);
        found |= !strcmp(rest, suffix);
        if (pid > 0 && kill((pid_t)pid, 0) < 0 && errno == ESRCH)
            IGNORE_RESULT(unlinkat(dirfd(folder), entry->d_name, 0)); /* it is empty */
    }
    closedir(folder);
    return found;
}

bool client_end_is_restart(const char *data, const char *session)
{
    autofree char *run = xasprintf("%s/run", data);
    autofree char *suffix = xasprintf("-%016llx", launch_hash(session));
    autofree char *path = xasprintf("%s/" LAUNCH_PREFIX "%d%s", run, (int)getppid(), suffix);
    bool is_known = find_launch(run, suffix);
    autofd int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        log_warn("cannot tell a restart from a new window", "path", path, "reason", strerror(errno),
                 NULL);
    return is_known || fd < 0;
}

void client_end_leave(const char *data)
{
    autofree char *path = xasprintf("%s/run/reitosd.log", data);
    autofd int log = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (log < 0 || dup2(log, STDOUT_FILENO) < 0 || dup2(log, STDERR_FILENO) < 0)
        log_warn("cannot redirect the log", "path", path, "reason", strerror(errno), NULL);
    IGNORE_RESULT(setsid()); /* fails only if this process has a group of its own */
}

void client_end_free(struct client_end *c)
{
    free(c->server_file);
    free(c->cull_file);
}
