#include "audit/program_file.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "audit/program.h"

#define INTERPRETERS_MAX 5 /* Linux follows no longer chain of scripts */

static struct stat own_loader;

static bool read_status(const char *path, struct stat *ret)
{
    return syscall(SYS_newfstatat, AT_FDCWD, path, ret, 0) == 0;
}

__attribute__((constructor)) static void find_own_loader(void)
{
    Dl_info info;
    if (dladdr((void *)getauxval(AT_BASE), &info))
        read_status(info.dli_fname, &own_loader);
}

bool program_file_find(struct child_program program, char out[PATH_MAX],
                       void (*on_miss)(const char *path))
{
    const char *at = "";
    if (program.is_searched && !strchr(program.path, '/'))
        at = child_environment_find(environ, "PATH") ? child_environment_value(environ, "PATH")
                                                     : "/bin:/usr/bin";
    do {
        struct stat st;
        size_t len = strcspn(at, ":");
        if (len + strlen(program.path) + 2 > PATH_MAX)
            return false;
        stpcpy(stpcpy(mempcpy(out, at, len), len ? "/" : ""), program.path);
        if (read_status(out, &st) && S_ISREG(st.st_mode) &&
            syscall(SYS_faccessat, AT_FDCWD, out, X_OK) == 0)
            return true;
        if (on_miss)
            on_miss(out);
        at += len;
    } while (*at++);
    return false;
}

/* `interpreter` receives the program that runs a script, or else the dynamic loader. */
static enum program_kind classify_file(const char *path, char interpreter[PROGRAM_INTERPRETER_MAX])
{
    char head[PROGRAM_HEAD_BYTES];
    struct stat st;
    uint64_t loader_offset;
    if (!read_status(path, &st) || (st.st_mode & (S_ISUID | S_ISGID)))
        return PROGRAM_UNTRACEABLE;
    long fd = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    long len = syscall(SYS_read, fd, head, sizeof head);
    enum program_kind kind = PROGRAM_UNTRACEABLE;
    memset(interpreter, 0, PROGRAM_INTERPRETER_MAX);
    if (len >= 0)
        kind = program_classify(head, (size_t)len, interpreter, &loader_offset);
    if (kind == PROGRAM_DYNAMIC) /* patchelf moves the loader's name to the end of the file */
        syscall(SYS_pread64, fd, interpreter, PROGRAM_INTERPRETER_MAX - 1, loader_offset);
    syscall(SYS_close, fd);
    return kind;
}

/* Only our own loader is known to accept the library. Its path is no proof: inside a container,
 * the same path belongs to another C library. */
bool program_file_can_load(const char *path, const char *library)
{
    char interpreter[PROGRAM_INTERPRETER_MAX];
    struct stat loader;
    if (strpbrk(library, " :") || syscall(SYS_faccessat, AT_FDCWD, library, R_OK) < 0)
        return false;
    enum program_kind kind = classify_file(path, interpreter);
    for (int i = 0; kind == PROGRAM_SCRIPT && i < INTERPRETERS_MAX; i++)
        kind = classify_file(interpreter, interpreter);
    return kind == PROGRAM_DYNAMIC && read_status(interpreter, &loader) &&
           loader.st_dev == own_loader.st_dev && loader.st_ino == own_loader.st_ino;
}
