#include "gate/region_sharing.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "gate/client.h"
#include "gate/connection.h"
#include "gate/regions.h"

#define MAGIC 0x4e4f49474552ULL /* "REGION" */
#define TIMEOUT_S 60
#define NAME_BYTES 6 /* of the abstract name that Linux gives a socket that is bound to none */
#define BACKLOG 128
#define CUDA_ERROR_OPERATING_SYSTEM 304
#define CUDA_ERROR_INVALID_HANDLE 400

struct ipc_handle { /* as large as CUipcMemHandle */
    uint64_t magic, address, size;
    uint64_t pid; /* of the exporter, because a later process may get the same socket name */
    char socket_name[NAME_BYTES];
    uint64_t piece_size; /* 0 from an earlier release, whose blocks have one piece */
    char unused[16];
};

/* Both are constant once the server runs. */
static int listener = -1;
static struct sockaddr_un listener_address;

/* Limits the waits on a connection, and returns whether its peer is this user. */
static bool prepare_connection(int fd)
{
    struct timeval timeout = {.tv_sec = TIMEOUT_S};
    struct ucred peer;
    socklen_t size = sizeof peer;
    return setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
           getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 && peer.uid == geteuid();
}

/* ---- the exporter ---- */

static void answer_importer(int fd)
{
    struct ipc_handle wanted;
    int memory = -1;
    if (!prepare_connection(fd) || recv(fd, &wanted, sizeof wanted, 0) != sizeof wanted)
        return;
    if (wanted.pid != (uint64_t)getpid())
        return;
    regions_lock();
    const struct region *r = regions_find(wanted.address);
    if (r && r->is_pinned && r->address == wanted.address && r->size == wanted.size &&
        driver_calls()->set_context(r->context) == 0)
        driver_calls()->export_handle(&memory, r->handle, CU_MEM_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR,
                                      0);
    regions_unlock();
    if (memory < 0)
        return; /* the importer sees the connection close */
    connection_send(fd, &wanted, sizeof wanted, memory);
    close(memory);
}

static void *serve_importers(void *unused)
{
    for (;;) {
        int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
        if (fd < 0 && (errno == EBADF || errno == ENOTSOCK || errno == EINVAL))
            return unused; /* the program has closed the descriptor */
        if (fd < 0) {
            sleep(1); /* until descriptors or memory are available again */
            continue;
        }
        answer_importer(fd);
        close(fd);
    }
}

static bool start_server(void)
{
    struct sockaddr *address = (struct sockaddr *)&listener_address;
    socklen_t size = sizeof listener_address;
    if (listener >= 0)
        return true;
    address->sa_family = AF_UNIX;
    listener = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
    if (listener >= 0 && bind(listener, address, sizeof(sa_family_t)) == 0 &&
        getsockname(listener, address, &size) == 0 && listen(listener, BACKLOG) == 0 &&
        client_start_thread(serve_importers, NULL))
        return true;
    region_sharing_reset_after_fork();
    return false;
}

int region_sharing_export(const struct driver_call *call)
{
    regions_lock();
    struct region *r = call->args[0] ? regions_find((uintptr_t)call->args[1]) : NULL;
    bool is_block = r && r->owns_addresses;
    bool is_served = is_block && start_server();
    if (is_served) {
        r = regions_find(r->address - r->offset);
        struct ipc_handle handle = {.magic = MAGIC,
                                    .address = r->address,
                                    .size = r->block_size,
                                    .pid = (uint64_t)getpid(),
                                    .piece_size = r->size};
        memcpy(handle.socket_name, listener_address.sun_path, NAME_BYTES);
        memcpy(call->args[0], &handle, sizeof handle);
        regions_pin(r->address, 1);
    }
    regions_unlock();
    if (!is_block)
        return driver_call_run(call);
    return is_served ? 0 : CUDA_ERROR_OPERATING_SYSTEM;
}

void region_sharing_reset_after_fork(void)
{
    if (listener >= 0)
        close(listener);
    listener = -1;
}

/* ---- the importer ---- */

static int receive_descriptor(int fd)
{
    struct ipc_handle echo;
    int memory = -1;
    union {
        char bytes[CMSG_SPACE(sizeof memory)];
        struct cmsghdr header;
    } control = {{0}};
    struct iovec data = {&echo, sizeof echo};
    struct msghdr packet = {.msg_iov = &data,
                            .msg_iovlen = 1,
                            .msg_control = &control,
                            .msg_controllen = sizeof control};
    ssize_t size;
    do
        size = recvmsg(fd, &packet, MSG_CMSG_CLOEXEC);
    while (size < 0 && errno == EINTR);
    if (size > 0 && packet.msg_controllen && control.header.cmsg_type == SCM_RIGHTS)
        memcpy(&memory, CMSG_DATA(&control.header), sizeof memory);
    return memory;
}

/* Returns the descriptor of the memory, or -1. */
static int ask_exporter(const struct ipc_handle *handle)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    struct timeval timeout = {.tv_sec = TIMEOUT_S};
    socklen_t size = offsetof(struct sockaddr_un, sun_path) + NAME_BYTES;
    memcpy(address.sun_path, handle->socket_name, NAME_BYTES);
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0), memory = -1;
    if (fd < 0)
        return -1;
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
        connect(fd, (struct sockaddr *)&address, size) == 0 && prepare_connection(fd) &&
        connection_send(fd, handle, sizeof *handle, -1))
        memory = receive_descriptor(fd);
    close(fd);
    return memory;
}

/* The exporter may be importing from this process, which needs the lock to answer. */
static int import_piece(struct region *piece, void *block)
{
    struct ipc_handle wanted = *(struct ipc_handle *)block;
    wanted.address += piece->offset;
    wanted.size = piece->size;
    regions_unlock();
    int memory = ask_exporter(&wanted);
    regions_lock();
    if (memory < 0)
        return CUDA_ERROR_INVALID_HANDLE;
    int result = driver_calls()->import_handle(&piece->handle, memory,
                                               CU_MEM_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR);
    close(memory);
    return result;
}

/* The handle is passed by value, which the two architectures do differently. */
static struct ipc_handle read_handle_argument(const struct driver_call *call)
{
    struct ipc_handle handle;
#if defined(__x86_64__)
    memcpy(&handle, &call->args[6], sizeof handle); /* on the stack, behind six registers */
#else
    memcpy(&handle, call->args[1], sizeof handle); /* as a pointer to a copy */
#endif
    return handle;
}

int region_sharing_import(const struct driver_call *call)
{
    const struct driver_calls *cu = driver_calls();
    struct ipc_handle handle = read_handle_argument(call);
    if (handle.magic != MAGIC || !cu || !call->args[0])
        return driver_call_run(call);
    struct region r = {.size = handle.piece_size ? handle.piece_size : handle.size,
                       .block_size = handle.size,
                       .is_pinned = true,
                       .properties.device = -1};
    int device, result = cu->get_context(&r.context);
    if (result || (result = cu->get_device(&device)))
        return result;
    r.readers = 1ULL << (unsigned)device % GATE_DEVICES_MAX;
    regions_lock();
    result = regions_add_block(&r, import_piece, &handle);
    regions_unlock();
    if (!result)
        *(uint64_t *)call->args[0] = r.address;
    return result;
}
