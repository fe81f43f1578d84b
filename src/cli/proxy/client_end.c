#include "cli/proxy/client_end.h"

#include <assert.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/err.h"
#include "base/log.h"
#include "base/stop_cause.h"
#include "base/sys.h"

#define LAUNCH_PREFIX "launch-"
/* VS Code starts the new kernel as it ends the old one, but may activate an environment first. */
#define RESTART_US ((int64_t)10 * 1000000)

void client_end_init(struct client_end *c, const char *connection_file)
{
    const char *server_pid = sys.env("JPY_PARENT_PID");
    *c = (struct client_end){.launch_fd = -1, .started_us = sys.wall_us()};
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

static void remove_launches_of_closed_windows(const char *run)
{
    DIR *folder = opendir(run);
    if (!folder)
        return;
    for (struct dirent *entry; (entry = readdir(folder));) {
        if (strncmp(entry->d_name, LAUNCH_PREFIX, strlen(LAUNCH_PREFIX)) != 0)
            continue;
        long pid = strtol(entry->d_name + strlen(LAUNCH_PREFIX), NULL, 10);
        if (pid > 0 && kill((pid_t)pid, 0) < 0 && errno == ESRCH)
            IGNORE_RESULT(unlinkat(dirfd(folder), entry->d_name, 0)); /* it is empty */
    }
    closedir(folder);
}

static uint64_t hash_path(const char *path)
{
    uint64_t hash = 14695981039346656037u; /* FNV-1a */
    for (const char *at = path; *at; at++)
        hash = (hash ^ (unsigned char)*at) * 1099511628211u;
    return hash;
}

/* A file per window and notebook: each proxy holds a shared lock on it, and touches it at exit. */
bool client_end_is_restart(struct client_end *c, const char *data, const char *notebook)
{
    assert(c->launch_fd < 0);
    autofree char *run = xasprintf("%s/run", data);
    autofree char *path = xasprintf("%s/" LAUNCH_PREFIX "%d-%016llx", run, (int)getppid(),
                                    (unsigned long long)hash_path(notebook));
    remove_launches_of_closed_windows(run);
    bool is_first = access(path, F_OK) < 0;
    struct stat st;
    c->launch_fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    bool is_running = c->launch_fd >= 0 && flock(c->launch_fd, LOCK_EX | LOCK_NB) < 0;
    if (c->launch_fd < 0 || flock(c->launch_fd, LOCK_SH | LOCK_NB) < 0 ||
        fstat(c->launch_fd, &st) < 0) {
        log_warn("cannot tell a restart from a new window", "path", path, "reason", strerror(errno),
                 NULL);
        return true;
    }
    int64_t ended_us = (int64_t)st.st_mtim.tv_sec * 1000000 + st.st_mtim.tv_nsec / 1000;
    return !is_first && (is_running || c->started_us - ended_us < RESTART_US);
}

void client_end_free(struct client_end *c)
{
    if (c->launch_fd >= 0) {
        if (futimens(c->launch_fd, NULL) < 0)
            log_warn("cannot record the end of the kernel", "reason", strerror(errno), NULL);
        close(c->launch_fd);
    }
    free(c->server_file);
    free(c->cull_file);
}
