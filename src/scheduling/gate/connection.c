#include "gate/connection.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define REPLY_TIMEOUT_S 30 /* for requests that do not queue */
_Static_assert(GATE_PAGE_FILE_SIZE / 4096 == sizeof(struct gate_page) / 4096,
               "the page has outgrown its file");

static int shim_fd = -1;
static ino_t shim_inode;

/* The program may have closed the descriptor and reused its number. */
static bool is_connected(void)
{
    struct stat st;
    return shim_fd >= 0 && fstat(shim_fd, &st) == 0 && S_ISSOCK(st.st_mode) &&
           st.st_ino == shim_inode;
}

void connection_close(void)
{
    if (is_connected())
        close(shim_fd);
    shim_fd = -1;
}

bool connection_is_open(void)
{
    struct pollfd hangup = {.fd = shim_fd};
    return is_connected() && poll(&hangup, 1, 0) <= 0;
}

bool connection_send(int socket, const void *bytes, size_t size, int fd)
{
    union {
        char bytes[CMSG_SPACE(sizeof fd)];
        struct cmsghdr header;
    } control = {{0}};
    struct iovec data = {(void *)bytes, size};
    struct msghdr packet = {.msg_iov = &data, .msg_iovlen = 1};
    if (fd >= 0) {
        control.header = (struct cmsghdr){
            .cmsg_len = CMSG_LEN(sizeof fd), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
        memcpy(CMSG_DATA(&control.header), &fd, sizeof fd);
        packet.msg_control = &control;
        packet.msg_controllen = sizeof control;
    }
    return sendmsg(socket, &packet, MSG_NOSIGNAL | MSG_DONTWAIT) > 0;
}

static bool send_packet(const struct gate_message *message, int fd)
{
    return is_connected() && connection_send(shim_fd, message, sizeof *message, fd);
}

static bool send_message(enum gate_op op, unsigned value)
{
    struct gate_message message = {.version = GATE_VERSION, .op = (uint16_t)op, .value = value};
    return send_packet(&message, -1);
}

/* Returns 0 or an errno value. Signals that do not ask the program to stop are deferred, so that
 * EINTR means an interrupt. */
static int receive_message(bool queued, sigset_t mask, struct gate_message *message)
{
    static const struct timespec timeout = {.tv_sec = REPLY_TIMEOUT_S};
    for (int sig = 1; sig <= SIGRTMAX; sig++)
        if (sig != SIGINT && sig != SIGTERM && sig != SIGHUP && sig != SIGQUIT && sig != SIGTSTP)
            sigaddset(&mask, sig);
    struct pollfd ready = {.fd = shim_fd, .events = POLLIN};
    int count = ppoll(&ready, 1, queued ? NULL : &timeout, &mask);
    if (count <= 0)
        return count < 0 && errno == EINTR ? EINTR : ETIMEDOUT;
    if (recv(shim_fd, message, sizeof *message, MSG_DONTWAIT) != sizeof *message)
        return ECONNRESET;
    message->text[GATE_TEXT_MAX - 1] = '\0';
    return 0;
}

static bool connect_to_shim(const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct timeval timeout = {.tv_sec = REPLY_TIMEOUT_S};
    struct stat st;
    struct ucred peer;
    socklen_t size = sizeof peer;
    snprintf(address.sun_path, sizeof address.sun_path, "%s", path ? path : "");
    shim_fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    if (shim_fd < 0 || fstat(shim_fd, &st) < 0)
        return false;
    shim_inode = st.st_ino;
    if (setsockopt(shim_fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) < 0 ||
        connect(shim_fd, (struct sockaddr *)&address, sizeof address) < 0 ||
        getsockopt(shim_fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) < 0)
        return false;
    /* The shim's checkpoint helper needs ptrace rights. Without Yama this fails and is not needed.
     */
    prctl(PR_SET_PTRACER, (unsigned long)peer.pid, 0UL, 0UL, 0UL);
    return true;
}

static struct gate_page *greet(struct gate_message *hello, struct gate_message *reply)
{
    struct gate_page *page = MAP_FAILED;
    int fd = memfd_create("reitos-gate", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd >= 0 && ftruncate(fd, GATE_PAGE_FILE_SIZE) == 0 &&
        fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK) == 0)
        page = mmap(NULL, sizeof *page, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    bool sent =
        page != MAP_FAILED && connect_to_shim(getenv(GATE_ENV_SOCKET)) && send_packet(hello, fd);
    int error = sent ? EINTR : errno;
    sigset_t mask;
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    while (sent && error == EINTR)
        error = receive_message(false, mask, reply);
    if (fd >= 0)
        close(fd);
    if (!sent || error)
        snprintf(reply->text, sizeof reply->text,
                 "cannot reach the GPU scheduler (%s); check that reitosd is running",
                 strerror(error));
    else if (reply->op == GATE_WELCOME)
        return page;
    if (page != MAP_FAILED)
        munmap(page, sizeof *page);
    connection_close();
    return NULL;
}

struct gate_page *connection_open(unsigned gpus, struct gate_naming naming,
                                  struct gate_message *reply)
{
    const char *tenant = getenv(GATE_ENV_TENANT);
    struct gate_message hello = {.version = GATE_VERSION, .op = GATE_HELLO, .value = gpus};
    snprintf(hello.text, GATE_NAMING_OFFSET, "%s", tenant ? tenant : "");
    memcpy(hello.text + GATE_NAMING_OFFSET, &naming, sizeof naming);
    return greet(&hello, reply);
}

bool connection_request(enum gate_op op, unsigned value, void (*report)(const char *text),
                        struct gate_message *reply)
{
    bool interruptible = value & GATE_GROW_INTERRUPTIBLE;
    sigset_t interrupts, mask;
    sigemptyset(&interrupts);
    sigaddset(&interrupts, SIGINT);
    sigaddset(&interrupts, SIGTERM);
    pthread_sigmask(SIG_BLOCK, NULL, &mask);
    bool connected = send_message(op, value), cancelled = false;
    while (connected) {
        int error = receive_message(!cancelled, mask, reply);
        /* While a job prints its status, a handler would run unnoticed. Kernels get no status, and
         * must not block: the signal could move to another thread and arrive after the error. */
        if (!error && reply->op == GATE_STATUS)
            pthread_sigmask(SIG_BLOCK, &interrupts, NULL);
        if (error == EINTR && interruptible && !cancelled)
            connected = cancelled = send_message(GATE_CANCEL, 0);
        else if (error)
            connected = error == EINTR;
        else if (reply->op == GATE_STATUS)
            report(reply->text);
        else
            break;
    }
    pthread_sigmask(SIG_SETMASK, &mask, NULL);
    if (!connected)
        connection_close();
    return connected;
}

void connection_notify(enum gate_op op)
{
    /* The shim reads the page after any message. Many would fill the socket, and a request that
     * cannot be sent counts as the shim's end. */
    int unread;
    if (op == GATE_CHANGED && is_connected() && ioctl(shim_fd, TIOCOUTQ, &unread) == 0 && unread)
        return;
    send_message(op, 0); /* if this fails, the shim's next poll finds the change */
}
