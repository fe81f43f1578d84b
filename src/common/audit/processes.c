/* Hooks for reading the environment and starting programs. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "audit/hook.h"
#include "audit/program.h"

#define INTERPRETERS_MAX 5 /* Linux follows no longer chain of scripts */
#define ARGUMENTS_MAX 256  /* of execl */

/* Allocators call this before dlsym is usable, so it does not forward to libc. */
HOOK_DECLARE(const char *, getenv, (const char *name));
const char *hook_getenv(const char *name)
{
    audit_record_text(AUDIT_GETENV, name, -1);
    return audit_find_variable(environ, name);
}

static enum program_kind classify_file(const char *path, char *interpreter)
{
    char head[PROGRAM_HEAD_BYTES];
    struct stat st = {0};
    int fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0)
        return PROGRAM_UNTRACEABLE;
    ssize_t len = syscall(SYS_fstat, fd, &st) < 0 ? -1 : read(fd, head, sizeof head);
    close(fd);
    if (len < 0 || (st.st_mode & (S_ISUID | S_ISGID)))
        return PROGRAM_UNTRACEABLE;
    return program_classify(head, (size_t)len, interpreter);
}

static bool is_traceable(const char *path, char *const *env)
{
    char interpreter[PROGRAM_INTERPRETER_MAX];
    const char *preload = audit_find_variable(env, "LD_PRELOAD");
    if (!preload || !strstr(preload, "libreitos-audit") || !audit_find_variable(env, AUDIT_ENV_LOG))
        return false;
    enum program_kind kind = classify_file(path, interpreter);
    for (int i = 0; kind == PROGRAM_SCRIPT && i < INTERPRETERS_MAX; i++)
        kind = classify_file(interpreter, interpreter);
    return kind == PROGRAM_TRACEABLE;
}

/* Returns false if `path` is not executable, so that a search must continue. */
static bool record_program(const char *path, char *const *env)
{
    if (!audit_is_active())
        return true;
    int saved = errno;
    bool found = syscall(SYS_faccessat, AT_FDCWD, path, X_OK) == 0;
    audit_record_path(found ? AUDIT_EXECUTE : AUDIT_STAT, AT_FDCWD, path);
    if (found && !is_traceable(path, env))
        audit_record_text(AUDIT_UNTRACEABLE, path, -1);
    errno = saved;
    return found;
}

static void record_search(const char *name, char *const *env)
{
    char path[PATH_MAX];
    const char *folders = audit_find_variable(environ, "PATH");
    if (strchr(name, '/')) {
        record_program(name, env);
        return;
    }
    for (const char *at = folders ? folders : "/bin:/usr/bin";; at++) {
        int len = (int)strcspn(at, ":");
        snprintf(path, sizeof path, "%.*s%s%s", len, at, len ? "/" : "", name);
        at += len;
        if (record_program(path, env) || !*at)
            return;
    }
}

HOOK(int, execve, (const char *p, void *a, char **e), (p, a, e), record_program(p, e));
HOOK(int, execv, (const char *p, void *a), (p, a), record_program(p, environ));
HOOK(int, execvpe, (const char *p, void *a, char **e), (p, a, e), record_search(p, e));
HOOK(int, execvp, (const char *p, void *a), (p, a), record_search(p, environ));
HOOK(int, fexecve, (int d, void *a, char **e), (d, a, e),
     audit_record_text(AUDIT_UNTRACEABLE, "fexecve(3)", -1));
HOOK(int, posix_spawn, (void *i, const char *p, void *f, void *t, void *a, char **e),
     (i, p, f, t, a, e), record_program(p, e));
HOOK(int, posix_spawnp, (void *i, const char *p, void *f, void *t, void *a, char **e),
     (i, p, f, t, a, e), record_search(p, e));
HOOK(int, system, (const char *c), (c), record_program("/bin/sh", environ));
HOOK(void *, popen, (const char *c, const char *m), (c, m), record_program("/bin/sh", environ));

static int execute_list(const char *path, const char *first, va_list rest, bool search,
                        bool has_env)
{
    const char *argv[ARGUMENTS_MAX] = {first};
    for (size_t i = 0; argv[i]; i++) {
        if (i + 1 == ARGUMENTS_MAX) {
            errno = E2BIG;
            return -1;
        }
        argv[i + 1] = va_arg(rest, const char *);
    }
    char **env = has_env ? va_arg(rest, char **) : environ;
    return search ? hook_execvpe(path, argv, env) : hook_execve(path, argv, env);
}

#define HOOK_EXECL(name, search, has_env)                                \
    HOOK_DECLARE(int, name, (const char *path, const char *first, ...)); \
    int hook_##name(const char *path, const char *first, ...)            \
    {                                                                    \
        va_list rest;                                                    \
        va_start(rest, first);                                           \
        int result = execute_list(path, first, rest, search, has_env);   \
        va_end(rest);                                                    \
        return result;                                                   \
    }                                                                    \
    struct hook_requires_semicolon

HOOK_EXECL(execl, false, false);
HOOK_EXECL(execlp, true, false);
HOOK_EXECL(execle, false, true);
