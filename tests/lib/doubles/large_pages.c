/* A test double of a machine with 64 KiB pages, for LD_PRELOAD. Only the extension reitos._state is
 * told that size, and only its mappings must be aligned to it. */
#include <dlfcn.h>
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LARGE_PAGE 65536

static bool is_in_extension(const void *code)
{
    Dl_info library;
    return dladdr(code, &library) && strstr(library.dli_fname, "reitos/_state.");
}

int getpagesize(void)
{
    return is_in_extension(__builtin_return_address(0)) ? LARGE_PAGE : (int)sysconf(_SC_PAGESIZE);
}

void *mmap64(void *address, size_t len, int protection, int flags, int fd, off64_t offset)
{
    bool is_large = is_in_extension(__builtin_return_address(0));
    if (is_large && ((uintptr_t)address | (uintptr_t)offset) % LARGE_PAGE) {
        errno = EINVAL;
        return MAP_FAILED;
    }
    /* Reservations are aligned, because files are mapped into them. The slack is never freed. */
    size_t slack = is_large && protection == PROT_NONE ? LARGE_PAGE : 0;
    char *start = (char *)syscall(SYS_mmap, address, len + slack, protection, flags, fd, offset);
    if (start == MAP_FAILED || !slack)
        return start;
    return start + -(uintptr_t)start % LARGE_PAGE;
}
