/* Simulates a system with less isolation than this one. For LD_PRELOAD; see older_isolation.py.
 *
 * Landlock reports the version REITOS_TEST_LANDLOCK, and rejects the rights that came later. Linux
 * keeps each version's behaviour for the programs that ask only for its rights. With the version 0,
 * there is no Landlock. REITOS_TEST_LACKS may name "namespaces", "mounts" and "seccomp".
 */
#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#define CREATE_RULESET 444
#define QUERY_VERSION 1
#define ARGUMENTS 6

long syscall(long number, ...);
int unshare(int flags);
int mount(const char *from, const char *to, const char *type, unsigned long flags, void *data);

static long fail(int error)
{
    errno = error;
    return -1;
}

static bool lacks(const char *feature)
{
    const char *lacking = getenv("REITOS_TEST_LACKS");
    return lacking && strstr(lacking, feature);
}

/* `members` are those of struct landlock_ruleset_attr. */
static bool knows_rights(long version, const uint64_t *members, size_t size)
{
    static const int file_rights[] = {0, 13, 14, 15, 15, 16, 16, 16, 16, 17};
    if (version >= (long)(sizeof file_rights / sizeof *file_rights))
        return true;
    if (version < 4 && size >= 2 * sizeof *members && members[1])
        return false;
    if (version < 6 && size >= 3 * sizeof *members && members[2])
        return false;
    return members[0] >> file_rights[version] == 0;
}

static long call_linux(long number, const long *a)
{
    long (*real)(long, ...);
    *(void **)&real = dlsym(RTLD_NEXT, "syscall");
    return real(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

long syscall(long number, ...)
{
    long a[ARGUMENTS];
    va_list rest;
    va_start(rest, number);
    for (int i = 0; i < ARGUMENTS; i++)
        a[i] = va_arg(rest, long);
    va_end(rest);
    const char *chosen = (int)number == CREATE_RULESET ? getenv("REITOS_TEST_LANDLOCK") : NULL;
    if (!chosen)
        return call_linux(number, a);
    long version = strtol(chosen, NULL, 10);
    if (version <= 0)
        return fail(ENOSYS);
    if ((int)a[2] == QUERY_VERSION)
        return version;
    if (!knows_rights(version, (const uint64_t *)a[0], (size_t)a[1]))
        return fail(EINVAL);
    return call_linux(number, a);
}

int unshare(int flags)
{
    if (lacks("namespaces"))
        return (int)fail(EPERM);
    return (int)call_linux(SYS_unshare, (long[ARGUMENTS]){flags});
}

int mount(const char *from, const char *to, const char *type, unsigned long flags, void *data)
{
    if (lacks("mounts"))
        return (int)fail(EPERM);
    long a[ARGUMENTS] = {(long)from, (long)to, (long)type, (long)flags, (long)data};
    return (int)call_linux(SYS_mount, a);
}

int prctl(int option, ...)
{
    long a[ARGUMENTS] = {option};
    va_list rest;
    va_start(rest, option);
    for (int i = 1; i < ARGUMENTS - 1; i++)
        a[i] = va_arg(rest, long);
    va_end(rest);
    if (option == PR_SET_SECCOMP && lacks("seccomp"))
        return (int)fail(EINVAL);
    return (int)call_linux(SYS_prctl, a);
}
