/* Simulates a system that denies one call. For LD_PRELOAD; the variable DENIED_CALL selects it:
 *
 * seal        sealing a memory file, which kernels do
 * map-sealed  mapping such a file, which the daemon does
 * map-pack    mapping a file of the store at a fixed address, which restores a large array
 */
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static bool is_denied(const char *call)
{
    const char *denied = getenv("DENIED_CALL");
    if (!denied || strcmp(denied, call) != 0)
        return false;
    errno = EPERM;
    return true;
}

int fcntl64(int fd, int cmd, ...)
{
    va_list rest;
    va_start(rest, cmd);
    void *argument = va_arg(rest, void *);
    va_end(rest);
    if (cmd == F_ADD_SEALS && is_denied("seal"))
        return -1;
    return (int)syscall(SYS_fcntl, fd, cmd, argument);
}

void *mmap64(void *addr, size_t len, int prot, int flags, int fd, off64_t offset)
{
    long seals = syscall(SYS_fcntl, fd, F_GET_SEALS);
    if (seals > 0 && (seals & F_SEAL_WRITE) && is_denied("map-sealed"))
        return MAP_FAILED;
    if (fd >= 0 && (flags & MAP_FIXED) && is_denied("map-pack"))
        return MAP_FAILED;
    return (void *)(intptr_t)syscall(SYS_mmap, addr, len, prot, flags, fd, offset);
}
