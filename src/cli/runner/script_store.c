#include "cli/runner/script_store.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/process/observed.h"
#include "cli/runner/keep.h"
#include "cli/runner/script_footprint.h"

/* Bytes of the run file. Their locks survive exec(), and a forked worker does not inherit them. */
enum lock { LOCK_OF_SCRIPT, LOCK_OF_STORE, LOCK_UNTIL_EXIT };

/* Whom the process serves. */
struct client {
    const char *owner;     /* the run file or notebook, to which the versions belong */
    const char *lock_path; /* of `file` */
    int file, control;
    const char *kernel; /* NULL: a script. "": a kernel that takes the new ID. Else it keeps this */
    pid_t pid;          /* 0: its footprint is not recorded */
};

#define FIRST_NUMBER 256 /* of the script's descriptors; see state/common/descriptor_origins.py */
#define MESSAGE_MAX 160
#define GREETING_MAX 2048 /* "0 KERNEL" once the store is open, or else "ERROR_CODE MESSAGE" */

/* False if another process has it. A file system without locks grants them all. */
static bool take_lock(int fd, enum lock which, int command)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = which, .l_len = 1};
    return fcntl(fd, command, &lock) == 0 || (errno != EAGAIN && errno != EACCES);
}

/* For script/common/run_file.py. Unlike the others, it survives when the store reads the file. */
static void lock_until_exit(const char *run_file)
{
    struct flock lock = {.l_type = F_RDLCK, .l_start = LOCK_UNTIL_EXIT, .l_len = 1};
    static int fd;
    fd = open(run_file, O_RDONLY | O_CLOEXEC);
    if (fd >= 0)
        fcntl(fd, F_OFD_SETLK, &lock); /* without it, a launcher merely does not wait */
}

static void detach(void)
{
    static const int ignored[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
    for (size_t i = 0; i < COUNTOF(ignored); i++)
        signal(ignored[i], SIG_IGN);
    observed_clear(environ);
    setsid();
    prctl(PR_SET_NAME, "reitos-store"); /* by which command_process.c finds it */
    autofd int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    dup2(null, STDIN_FILENO);
    dup2(null, STDOUT_FILENO);
}

/* A kernel sends "COUNT CELL_ID" when a cell starts, and "0" when it ends. */
static void on_control(uv_poll_t *poll, int status, int events)
{
    char message[MESSAGE_MAX] = "", *cell;
    int control = -1;
    (void)status, (void)events;
    uv_fileno((uv_handle_t *)poll, &control);
    ssize_t length = recv(control, message, sizeof message - 1, MSG_DONTWAIT);
    if (length < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    if (length > 0) {
        int64_t count = strtoll(message, &cell, 10);
        script_footprint_cell(poll->data, count, *cell && cell[1] ? cell + 1 : NULL);
        return;
    }
    uv_poll_stop(poll);
    uv_stop(poll->loop);
}

/* The first process fetches the mirror's records. One that opened the store meanwhile would take
 * its run for a new one. Returns a locked descriptor, or -1; keep_open() reports a bad folder. */
static int await_turn(const struct cli *c)
{
    autofree char *run = xasprintf("%s/run", c->conf.data);
    autofree char *path = xasprintf("%s/opening.lock", run);
    if (!*c->conf.mirror || fs_mkdirs(run, 0700, NULL) < 0)
        return -1;
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0)
        flock(fd, LOCK_EX); /* keep_open() has deadlines */
    return fd;
}

static struct script_footprint *start_recording(const struct cli *c, const struct client *client)
{
    if (!client->pid)
        return NULL;
    struct script_footprint *footprint =
        script_footprint_new(c->conf.data, client->pid, c->operands[0], client->kernel != NULL);
    script_footprint_start(footprint);
    return footprint;
}

/* Returns whether the client is there to be served. */
static bool greet(const struct client *client, const struct keep *keep, int rc, const struct err *e)
{
    char greeting[GREETING_MAX];
    if (rc >= 0)
        snprintf(greeting, sizeof greeting, "0 %s", keep_kernel(keep));
    else
        snprintf(greeting, sizeof greeting, "%d %s", rc, e->msg);
    return send(client->control, greeting, strlen(greeting), MSG_NOSIGNAL) > 0 && rc >= 0;
}

static void serve(const struct cli *c, const struct client *client)
{
    struct err e = {0};
    struct keep *keep = NULL;
    uv_loop_t loop;
    uv_poll_t poll;
    detach();
    take_lock(client->file, LOCK_OF_STORE, F_SETLKW); /* a script's ends in keep_open() */
    lock_until_exit(client->lock_path);
    uv_loop_init(&loop);
    int turn = await_turn(c);
    int rc = keep_open(&loop, c, client->owner, &keep, &e);
    if (turn >= 0)
        close(turn);
    struct script_footprint *footprint = rc < 0 ? NULL : start_recording(c, client);
    if (rc >= 0 && !client->kernel && client->pid) /* Python starts while the store is loaded */
        greet(client, keep, rc, &e);
    if (rc >= 0 && (rc = keep_serve(keep, &e)) >= 0)
        rc = keep_stand_by(keep, &e);
    if (greet(client, keep, rc, &e)) {
        uv_poll_init(&loop, &poll, client->control);
        poll.data = footprint;
        uv_poll_start(&poll, UV_READABLE, on_control);
        while (uv_is_active((uv_handle_t *)&poll)) {
            uv_run(&loop, UV_RUN_DEFAULT);
            if (uv_is_active((uv_handle_t *)&poll))
                keep_hand_over(keep);
        }
        if (client->kernel)
            keep_record_end(keep, *client->kernel ? client->kernel : keep_kernel(keep));
    }
    script_footprint_free(footprint);
    keep_close(keep);
}

/* Returns the descriptor under a high number, if the limit on open files leaves one. */
static int move_up(int fd)
{
    int moved = fd < 0 ? -1 : fcntl(fd, F_DUPFD_CLOEXEC, FIRST_NUMBER);
    if (moved < 0)
        return fd;
    close(fd);
    return moved;
}

static int open_run_file(const char *path, struct err *e)
{
    struct stat st;
    autofd int fd = move_up(open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600));
    if (fd < 0)
        return err_errno(e, errno, "cannot write %s (choose another run file with -o)", path);
    if (!take_lock(fd, LOCK_OF_SCRIPT, F_SETLK) || fstat(fd, &st) < 0 || st.st_nlink == 0)
        return err_set(e, ERR_BUSY,
                       "another run is using %s; to run both, give each its own file with -o FILE",
                       path);
    if (!S_ISREG(st.st_mode))
        return err_set(e, ERR_INVALID, "%s is not a regular file; choose another with -o", path);
    return STEAL_FD(fd);
}

int script_store_start(const struct cli *c, const char *run_file, struct script_store *ret,
                       struct err *e)
{
    char greeting[GREETING_MAX] = "", *text;
    int ends[2];
    autofd int file = open_run_file(run_file, e);
    if (file < 0)
        return file;
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) < 0)
        return err_errno(e, errno, "cannot create a socket");
    autofd int control = move_up(ends[0]);
    pid_t pid = getpid(), child = fork();
    if (child == 0) {
        close(control);
        if (fork() == 0)
            serve(c, &(struct client){run_file, run_file, file, ends[1], NULL, pid});
        _exit(0);
    }
    close(ends[1]);
    if (child > 0)
        waitpid(child, NULL, 0);
    if (read(control, greeting, sizeof greeting - 1) <= 0) /* waits for file I/O only */
        return err_set(e, ERR_UNAVAILABLE, "cannot create a process to store savepoints");
    int code = (int)strtol(greeting, &text, 10);
    if (code < 0)
        return err_set(e, code, "%s", text + 1);
    snprintf(ret->kernel, sizeof ret->kernel, "%s", text + 1);
    ret->control = STEAL_FD(control);
    ret->run_file = STEAL_FD(file);
    return 0;
}

void script_store_serve_again(const struct cli *c, const char *run_file, int control)
{
    sigset_t none;
    sigemptyset(&none);
    detach();
    sigprocmask(SIG_SETMASK, &none, NULL);
    fcntl(control, F_SETFD, FD_CLOEXEC);
    autofd int file = open(run_file, O_RDWR | O_CLOEXEC); /* the user may have deleted it */
    serve(c, &(struct client){run_file, run_file, file, control, NULL, 0});
}

int script_store_start_for_kernel(const struct cli *c, const char *notebook, const char *lock_path,
                                  int log, struct err *e)
{
    char request[SYS_UUID_MAX + 1] = ""; /* "s", and the ID that the kernel has, if any */
    pid_t kernel = getppid();
    autofd int file = open(lock_path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0)
        return err_errno(e, errno, "cannot write %s", lock_path);
    autofd int control = fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    pid_t child = control < 0 ? -1 : fork();
    if (child < 0)
        return err_errno(e, errno, "cannot create a process to store versions");
    if (child > 0)
        return 0;
    dup2(log, STDERR_FILENO);
    detach(); /* the kernel reads this command's output to its end */
    if (read(control, request, sizeof request - 1) > 0)
        serve(c, &(struct client){notebook, lock_path, file, control, request + 1, kernel});
    _exit(0);
}
