#include "gpu/gate_server.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/un.h>

#include "base/alloc.h"
#include "base/io/fdpass.h"
#include "base/log.h"
#include "base/process/proc.h"
#include "base/sys.h"
#include "proc/kproc.h"

#define PROCESSES_MAX 4096
#define HELLO_TIMEOUT_MS 30000
#define EXIT_TIMEOUT_US 10000000 /* a process that calls exec() disconnects without exiting */

struct gate_server {
    uv_poll_t poll;
    int fd;
    const struct gate_server_ops *ops;
    void *arg;
    struct list processes;
    size_t count;
};

static void disconnect(struct gate_process *p)
{
    uv_poll_stop(&p->poll);
    shutdown(p->fd, SHUT_RDWR);
    p->waiting = p->stalled = false;
    p->disconnected_us = sys.mono_us();
}

static void free_handle_data(uv_handle_t *handle)
{
    free(handle->data);
}

void gate_process_free(struct gate_process *p)
{
    loop_timer_stop(p->hello_deadline);
    list_remove(&p->link);
    list_remove(&p->tenant_link);
    p->server->count--;
    free(p->refusal);
    if (p->pidfd >= 0)
        close(p->pidfd);
    if (p->page)
        munmap(p->page, sizeof *p->page);
    uv_close((uv_handle_t *)&p->poll, free_handle_data);
    close(p->fd); /* only now: libuv refers to the handle by this number */
}

/* Libraries repeat a call that has failed, as PyTorch does after freeing its cache. */
static uint32_t record_refusal(struct gate_process *p, const char *reason)
{
    if (p->refusal && !strcmp(p->refusal, reason))
        return GATE_REFUSAL_REPEATED;
    free(p->refusal);
    p->refusal = xstrdup(reason);
    return 0;
}

void gate_process_send(struct gate_process *p, enum gate_op op, const char *text)
{
    struct gate_message message = {.version = GATE_VERSION, .op = (uint16_t)op};
    snprintf(message.text, sizeof message.text, "%s", text);
    if ((op == GATE_DENIED || op == GATE_NO_MEMORY) && *text)
        message.value = record_refusal(p, text);
    if (op != GATE_STATUS)
        p->waiting = false;
    if (send(p->fd, &message, sizeof message, MSG_DONTWAIT | MSG_NOSIGNAL) < 0 && op != GATE_STATUS)
        shutdown(p->fd, SHUT_RDWR); /* both ends then see a disconnect */
}

void gate_process_cancel(struct gate_process *p, int64_t window_us)
{
    if (!p->waiting || !p->interruptible)
        return;
    p->refuse_until_us = sys.mono_us() + window_us;
    gate_process_send(p, GATE_DENIED, "");
}

uint64_t gate_process_calls(const struct gate_process *p)
{
    uint64_t sum = 0;
    for (size_t i = 0; i < GATE_THREAD_SLOTS; i++)
        sum += p->page->calls[i];
    return sum;
}

static void find_live_thread(void *arg, pid_t pid, pid_t thread, int depth)
{
    struct proc_stat stat;
    (void)depth;
    if (proc_stat(pid, thread, &stat) && stat.state != 'Z')
        *(bool *)arg = true;
}

/* For Linux before 5.3, which has no pidfd. The last thread closes the driver's files. */
static bool has_live_thread(pid_t pid)
{
    bool found = false;
    proc_walk(pid, false, find_live_thread, &found);
    return found;
}

bool gate_process_exited(const struct gate_process *p)
{
    struct pollfd exit = {.fd = p->pidfd, .events = POLLIN};
    if (p->is_replaced || poll(&exit, 1, 0) > 0)
        return true;
    if (!p->disconnected_us)
        return false;
    if (!p->has_context || (p->pidfd < 0 && !has_live_thread(p->pid)))
        return true;
    return sys.mono_us() - p->disconnected_us > EXIT_TIMEOUT_US && !kproc_on_gpu(p->pid);
}

bool gate_request_valid(const struct gate_message *message, size_t size, bool greeted)
{
    if (size != sizeof *message || message->version != GATE_VERSION ||
        !memchr(message->text, 0, sizeof message->text))
        return false;
    if (!greeted)
        return message->op == GATE_HELLO && message->value >= 1 &&
               message->value <= GATE_DEVICES_MAX;
    return message->op == GATE_ACQUIRE || message->op == GATE_CANCEL || message->op == GATE_SAVED ||
           message->op == GATE_GROW || message->op == GATE_CHANGED;
}

/* Without the seal, the peer could truncate the file and crash the shim. */
static struct gate_page *map_page(int fd)
{
    struct stat st;
    int seals = fcntl(fd, F_GET_SEALS);
    if (seals < 0 || !(seals & F_SEAL_SHRINK) || fstat(fd, &st) < 0 ||
        st.st_size != GATE_PAGE_FILE_SIZE)
        return NULL;
    void *page = mmap(NULL, sizeof(struct gate_page), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    return page == MAP_FAILED ? NULL : page;
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
    struct gate_process *p = poll->data;
    struct gate_message message;
    struct fdpass_receipt receipt = {0};
    autofd int fd = -1;
    (void)events;
    ssize_t size =
        status < 0 ? 0 : fdpass_receive(p->fd, &message, sizeof message, &fd, 1, &receipt);
    if (size < 0 && (errno == EAGAIN || errno == EINTR))
        return;
    bool valid = size > 0 && !receipt.truncated &&
                 gate_request_valid(&message, (size_t)size, p->page != NULL);
    if (size > 0 && !valid)
        log_warn("invalid message from a CUDA gate; disconnecting it", NULL);
    if (!p->page) {
        p->hello_deadline = loop_timer_stop(p->hello_deadline);
        if (valid)
            memcpy(&p->naming, message.text + GATE_NAMING_OFFSET, sizeof p->naming);
        p->page = valid ? map_page(fd) : NULL;
        if (p->page)
            p->server->ops->hello(p->server->arg, p, message.text, message.value);
        else
            gate_process_free(p);
        return;
    }
    if (!valid) {
        disconnect(p);
    } else if (message.op == GATE_ACQUIRE || message.op == GATE_GROW) {
        p->waiting = true;
        p->growing = message.op == GATE_GROW;
        p->driver_failed = p->growing && message.value & GATE_GROW_DRIVER_FAILED;
        p->interruptible = message.value & GATE_GROW_INTERRUPTIBLE;
        p->no_queue = message.value & GATE_GROW_NO_QUEUE;
        if (p->interruptible && sys.mono_us() < p->refuse_until_us)
            gate_process_send(p, GATE_DENIED, "");
    } else if (message.op == GATE_CANCEL) {
        gate_process_cancel(p, GATE_CANCEL_WINDOW_US);
    }
    p->server->ops->changed(p);
}

static void on_hello_timeout(void *arg)
{
    gate_process_free(arg);
}

static void on_connection(uv_poll_t *poll, int status, int events)
{
    struct gate_server *server = poll->data;
    struct ucred peer;
    socklen_t size = sizeof peer;
    (void)status, (void)events;
    autofd int fd = accept4(server->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 || server->count >= PROCESSES_MAX ||
        getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) < 0 || peer.pid <= 0)
        return; /* the gate reports the closed connection */
    struct gate_process *p = xcalloc(1, sizeof *p);
    p->server = server;
    p->fd = STEAL_FD(fd);
    p->pid = peer.pid;
    p->pidfd = (int)syscall(SYS_pidfd_open, peer.pid, 0);
    p->hello_deadline = loop_timer_start(poll->loop, HELLO_TIMEOUT_MS, 0, on_hello_timeout, p);
    list_init(&p->tenant_link);
    list_append(&server->processes, &p->link);
    server->count++;
    uv_poll_init(poll->loop, &p->poll, p->fd);
    p->poll.data = p;
    uv_poll_start(&p->poll, UV_READABLE, on_readable);
}

bool gate_server_has_pid(struct gate_server *server, int64_t pid)
{
    list_foreach(it, &server->processes)
    {
        if (container_of(it, struct gate_process, link)->pid == pid)
            return true;
    }
    return false;
}

int gate_server_open(uv_loop_t *loop, const char *path, const struct gate_server_ops *ops,
                     void *arg, struct gate_server **ret, struct err *e)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof address.sun_path)
        return err_set(e, ERR_INVALID, "%s: path too long for a socket; use a shorter data folder",
                       path);
    memcpy(address.sun_path, path, strlen(path) + 1);
    IGNORE_RESULT(unlink(path)); /* left by an earlier shim, if any */
    autofd int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || bind(fd, (struct sockaddr *)&address, sizeof address) < 0 ||
        chmod(path, 0600) < 0 || listen(fd, SOMAXCONN) < 0)
        return err_errno(e, errno, "%s", path);
    struct gate_server *server = xcalloc(1, sizeof *server);
    *server = (struct gate_server){.fd = STEAL_FD(fd), .ops = ops, .arg = arg};
    list_init(&server->processes);
    uv_poll_init(loop, &server->poll, server->fd);
    server->poll.data = server;
    uv_poll_start(&server->poll, UV_READABLE, on_connection);
    *ret = server;
    return 0;
}

void gate_server_close(struct gate_server *server)
{
    list_foreach_entry(struct gate_process, p, &server->processes, link) {
        assert(!p->tenant);
        gate_process_free(p);
    }
    uv_close((uv_handle_t *)&server->poll, free_handle_data);
    close(server->fd);
}
