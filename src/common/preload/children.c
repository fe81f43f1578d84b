/* Replaces the C library's functions that start programs, so that a preloaded library follows a
 * process into its children. The CUDA gate and libreitos-audit.so each have a copy.
 *
 * Each function passes its call on, with the environment of child_environment.h. Shells load the
 * library too, so this also covers `LD_PRELOAD=x program`. The parent's environment never changes.
 *
 * If the library's file is out of reach, as after chroot(), the child starts as its parent asked.
 * So do the children of a program that makes system calls directly, or is linked statically.
 */
#include "preload/children.h"

#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define STACK_WORDS 1024
#define LISTED_ARGUMENTS_MAX 512 /* of execl(), which are written out in its caller's source */
#define QUOTED_QUOTE "'\\''"

/* The assembler label keeps the attributes in the C library's headers from applying. */
/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and parameter lists */
#define REPLACE(type, name, params)                                                   \
    __attribute__((visibility("default"))) type replace_##name params __asm__(#name); \
    type replace_##name params
/* NOLINTEND(bugprone-macro-parentheses) */

enum starter { EXECVE, EXECVPE, FEXECVE, SPAWN, SPAWNP, SYSTEM, POPEN, STARTERS };

struct start {
    enum starter starter;
    const char *path;
    char *const *argv;
    int fd;                           /* for FEXECVE */
    void *pid, *actions, *attributes; /* for SPAWN and SPAWNP */
};

static _Atomic(void *) originals[STARTERS];
static _Atomic(const char *) library_path;

/* The dynamic linker must not be called after a fork. Another library's constructor may start a
 * program before this one has run, so the replacements call it too. */
__attribute__((constructor)) static void find_originals(void)
{
    static const char *const names[STARTERS] = {
        [EXECVE] = "execve",     [EXECVPE] = "execvpe",     [FEXECVE] = "fexecve",
        [SPAWN] = "posix_spawn", [SPAWNP] = "posix_spawnp", [SYSTEM] = "system",
        [POPEN] = "popen"};
    if (library_path)
        return;
    for (size_t i = 0; i < STARTERS; i++)
        originals[i] = dlsym(RTLD_NEXT, names[i]);
    Dl_info info;
    library_path = dladdr(names, &info) ? info.dli_fname : "";
}

/* Fills `ret`. Returns as child_environment_size(), or 0 if `given` is to stay as it is. */
static size_t plan_environment(struct child_program program, char *const *given,
                               struct child_environment *ret)
{
    int saved = errno;
    find_originals();
    *ret = (struct child_environment){.given = given, .library = library_path};
    bool is_wanted = children_want_library(program, ret);
    errno = saved;
    return is_wanted ? child_environment_size(ret) : 0;
}

/* ---- programs ---- */

static bool is_spawn(const struct start *s)
{
    return s->starter == SPAWN || s->starter == SPAWNP;
}

static int call_original(const struct start *s, char *const *env)
{
    void *original = originals[s->starter];
    if (is_spawn(s)) {
        int (*spawn)(void *, const char *, void *, void *, char *const *, char *const *) = original;
        return spawn(s->pid, s->path, s->actions, s->attributes, s->argv, env);
    }
    if (s->starter == FEXECVE) {
        int (*execute_file)(int, char *const *, char *const *) = original;
        return execute_file(s->fd, s->argv, env);
    }
    int (*execute_path)(const char *, char *const *, char *const *) = original;
    return execute_path(s->path, s->argv, env);
}

/* After vfork() a mapping stays behind in the parent, so only a huge environment gets one. This is
 * not inlined, so that other calls do not need its stack. */
__attribute__((noinline)) static int
start_with_library(const struct start *s, const struct child_environment *e, size_t size)
{
    char *stack[STACK_WORDS];
    char **env = stack;
    if (size > sizeof stack)
        env = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (env == MAP_FAILED)
        return is_spawn(s) ? errno : -1;
    child_environment_build(e, env);
    int result = call_original(s, env);
    if (env != stack)
        munmap(env, size);
    return result;
}

static int start_program(const struct start *s, char *const *env)
{
    struct child_environment e;
    struct child_program program = {s->path, s->starter == EXECVPE || s->starter == SPAWNP};
    size_t size = plan_environment(program, env, &e);
    return size ? start_with_library(s, &e, size) : call_original(s, env);
}

static int execute(enum starter starter, const char *path, char *const *argv, char *const *env)
{
    return start_program(&(struct start){.starter = starter, .path = path, .argv = argv}, env);
}

REPLACE(int, execve, (const char *path, char *const *argv, char *const *env))
{
    return execute(EXECVE, path, argv, env);
}

REPLACE(int, execv, (const char *path, char *const *argv))
{
    return execute(EXECVE, path, argv, environ);
}

REPLACE(int, execvpe, (const char *name, char *const *argv, char *const *env))
{
    return execute(EXECVPE, name, argv, env);
}

REPLACE(int, execvp, (const char *name, char *const *argv))
{
    return execute(EXECVPE, name, argv, environ);
}

REPLACE(int, fexecve, (int fd, char *const *argv, char *const *env))
{
    char path[sizeof "/proc/self/fd/-2147483648"];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return start_program(&(struct start){FEXECVE, path, argv, .fd = fd}, env);
}

REPLACE(int, posix_spawn,
        (void *pid, const char *path, void *actions, void *attributes, char *const *argv,
         char *const *env))
{
    return start_program(&(struct start){SPAWN, path, argv, -1, pid, actions, attributes}, env);
}

REPLACE(int, posix_spawnp,
        (void *pid, const char *name, void *actions, void *attributes, char *const *argv,
         char *const *env))
{
    return start_program(&(struct start){SPAWNP, name, argv, -1, pid, actions, attributes}, env);
}

/* Two libraries compile this file, and clang-tidy 14 misses va_start() when it reads it again. */
/* NOLINTBEGIN(clang-analyzer-valist.Uninitialized) */
static int execute_list(enum starter starter, const char *path, char *first, va_list rest,
                        bool has_env)
{
    char *argv[LISTED_ARGUMENTS_MAX] = {first};
    for (size_t i = 1; argv[i - 1]; i++) {
        if (i == LISTED_ARGUMENTS_MAX) {
            errno = E2BIG;
            return -1;
        }
        argv[i] = va_arg(rest, char *);
    }
    return execute(starter, path, argv, has_env ? va_arg(rest, char **) : environ);
}
/* NOLINTEND(clang-analyzer-valist.Uninitialized) */

#define REPLACE_LIST(name, starter, has_env)                            \
    REPLACE(int, name, (const char *path, char *first, ...))            \
    {                                                                   \
        va_list rest;                                                   \
        va_start(rest, first);                                          \
        int result = execute_list(starter, path, first, rest, has_env); \
        va_end(rest);                                                   \
        return result;                                                  \
    }

REPLACE_LIST(execl, EXECVE, false)
REPLACE_LIST(execle, EXECVE, true)
REPLACE_LIST(execlp, EXECVPE, false)

/* ---- shell commands ---- */

static char *append_quoted(char *out, const char *text)
{
    *out++ = '\'';
    for (; *text; text++) {
        if (*text == '\'')
            out = stpcpy(out, QUOTED_QUOTE);
        else
            *out++ = *text;
    }
    return stpcpy(out, "'");
}

/* Returns a command that runs `command` in a shell that has the library, or NULL to run it as it
 * is. Heap.
 *
 * The C library starts its shell with `environ`, which other threads may be reading. That shell
 * therefore replaces itself with a second one. */
static char *wrap_command(const char *command)
{
    static const char before[] = "export ", between[] = "; exec /bin/sh -c ", after[] = " sh";
    struct child_environment e;
    size_t size = plan_environment((struct child_program){.path = "/bin/sh"}, environ, &e);
    char **env = size && command ? malloc(size) : NULL;
    if (!env)
        return NULL;
    char **added = child_environment_build(&e, env);
    size_t length = strlen(command) + 1;
    for (char **entry = added; *entry; entry++)
        length += strlen(*entry) + 1;
    char *wrapped =
        malloc(sizeof before + sizeof between + sizeof after + length * strlen(QUOTED_QUOTE));
    if (wrapped) {
        char *end = stpcpy(wrapped, before);
        for (char **entry = added; *entry; entry++)
            end = stpcpy(append_quoted(end, *entry), " ");
        stpcpy(append_quoted(stpcpy(end, between), command), after);
    }
    free(env);
    return wrapped;
}

REPLACE(int, system, (const char *command))
{
    char *wrapped = wrap_command(command);
    int (*original)(const char *) = originals[SYSTEM];
    int status = original(wrapped ? wrapped : command);
    free(wrapped);
    return status;
}

REPLACE(void *, popen, (const char *command, const char *mode))
{
    char *wrapped = wrap_command(command);
    void *(*original)(const char *, const char *) = originals[POPEN];
    void *stream = original(wrapped ? wrapped : command, mode);
    free(wrapped);
    return stream;
}
