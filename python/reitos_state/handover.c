/* Sends and closes by direct system calls, because a preloaded library tracks descriptors. */
#include "handover.h"

#include <errno.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

struct own_fd own_fd_take(int number)
{
    struct stat st;
    if (number < 0 || fstat(number, &st) < 0)
        return (struct own_fd){0};
    return (struct own_fd){true, number, st.st_dev, st.st_ino};
}

int own_fd_get(const struct own_fd *fd)
{
    struct stat st;
    if (!fd->is_set || fstat(fd->number, &st) < 0)
        return -1;
    return st.st_dev == fd->device && st.st_ino == fd->inode ? fd->number : -1;
}

void own_fd_close(struct own_fd *fd)
{
    if (own_fd_get(fd) >= 0)
        syscall(SYS_close, fd->number);
    *fd = (struct own_fd){0};
}

static bool try_sending(int fd, size_t len)
{
    return syscall(SYS_sendto, fd, "w", len, MSG_DONTWAIT | MSG_NOSIGNAL, NULL, 0) == (long)len;
}

static bool has_ended(int fd)
{
    char byte;
    long n = syscall(SYS_recvfrom, fd, &byte, sizeof byte, MSG_DONTWAIT | MSG_PEEK, NULL, NULL);
    return n >= 0 || errno != EAGAIN;
}

enum handover handover_state(const struct own_fd *socket)
{
    int fd = own_fd_get(socket);
    if (fd < 0 || has_ended(fd))
        return HANDOVER_NONE;
    return try_sending(fd, 0) ? HANDOVER_PARKED : HANDOVER_WRITING;
}

void handover_write(const struct own_fd *socket)
{
    int fd = own_fd_get(socket);
    if (fd >= 0)
        shutdown(fd, SHUT_WR);
}

bool handover_withdraw(const struct own_fd *socket)
{
    int fd = own_fd_get(socket);
    if (fd < 0 || !try_sending(fd, 1))
        return false;
    shutdown(fd, SHUT_RDWR);
    return true;
}
