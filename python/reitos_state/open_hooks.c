#include "file_uses.h" /* first, for Python.h */

#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <stdarg.h>
#include <stdbool.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "base/err.h"
#include "open_hooks.h"

#if defined(__x86_64__)
#define IS_IMPORT(type) ((type) == R_X86_64_JUMP_SLOT || (type) == R_X86_64_GLOB_DAT)
#elif defined(__aarch64__)
#define IS_IMPORT(type) ((type) == R_AARCH64_JUMP_SLOT || (type) == R_AARCH64_GLOB_DAT)
#else
#define IS_IMPORT(type) false
#endif

static void
    *observer; /* the handle of libreitos-audit.so, if it was loaded too late to interpose */
static int (*next_open)(const char *, int, ...) = open;
static int (*next_openat)(int, const char *, int, ...) = openat;
static FILE *(*next_fopen)(const char *, const char *) = fopen;
static int (*next_rename)(const char *, const char *) = rename;

/* ---- the hooks; any thread ---- */

static int opened(int fd, int folder, const char *path, int flags)
{
    if (fd >= 0 && !(flags & (O_PATH | O_DIRECTORY)))
        file_uses_report(file_use_of_flags(flags), folder, path, fd);
    return fd;
}

static bool takes_mode(int flags)
{
    return (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
}

static int hook_open(const char *path, int flags, ...)
{
    va_list rest;
    va_start(rest, flags);
    mode_t mode = takes_mode(flags) ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    return opened(next_open(path, flags, mode), AT_FDCWD, path, flags);
}

static int hook_openat(int folder, const char *path, int flags, ...)
{
    va_list rest;
    va_start(rest, flags);
    mode_t mode = takes_mode(flags) ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    return opened(next_openat(folder, path, flags, mode), folder, path, flags);
}

static FILE *hook_fopen(const char *path, const char *mode)
{
    FILE *file = next_fopen(path, mode);
    if (!file)
        return NULL;
    enum file_use use = mode[0] == 'a' ? USE_APPEND : USE_WRITE;
    if (mode[0] == 'r')
        use = strchr(mode, '+') ? USE_CONNECT : USE_READ;
    file_uses_report(use, AT_FDCWD, path, fileno(file));
    return file;
}

static DIR *hook_opendir(const char *path)
{
    DIR *folder = opendir(path);
    if (folder)
        file_uses_report(USE_LIST, AT_FDCWD, path, dirfd(folder));
    return folder;
}

static int hook_rename(const char *from, const char *to)
{
    int rc = next_rename(from, to);
    if (rc == 0)
        file_uses_report(USE_WRITE, AT_FDCWD, to, -1);
    return rc;
}

/* Returns the address of the observer's function, if that changes a file and has no hook here. */
static uintptr_t find_in_observer(const char *name)
{
    static const char names[] = " creat creat64 link linkat mkdir mkdirat mkstemp mkstemp64 remove "
                                "renameat renameat2 rmdir symlink truncate truncate64 unlink "
                                "unlinkat ";
    char word[16];
    if (!observer || snprintf(word, sizeof word, " %s ", name) >= (int)sizeof word)
        return 0;
    return strstr(names, word) ? (uintptr_t)dlsym(observer, name) : 0;
}

/* Returns the address of the hook for a function of the C library, or 0. */
static uintptr_t find_hook(const char *name)
{
    const struct {
        const char *names[5];
        uintptr_t hook;
    } hooks[] = {
        {{"open", "open64", "__open_2", "__open64_2"}, (uintptr_t)hook_open},
        {{"openat", "openat64", "__openat_2", "__openat64_2"}, (uintptr_t)hook_openat},
        {{"fopen", "fopen64"}, (uintptr_t)hook_fopen},
        {{"opendir"}, (uintptr_t)hook_opendir},
        {{"rename"}, (uintptr_t)hook_rename},
        /* The CUDA gate replaces this one, which a library with RTLD_DEEPBIND would miss. */
        {{"dlsym"}, (uintptr_t)dlsym},
    };
    for (size_t i = 0; i < sizeof hooks / sizeof *hooks; i++)
        for (const char *const *each = hooks[i].names; *each; each++)
            if (**each == name[0] && (*each)[1] == name[1] && !strcmp(*each, name))
                return hooks[i].hook;
    return find_in_observer(name);
}

/* ---- installing them ---- */

struct library {
    char name[PATH_MAX];
    uintptr_t base, end;
    uintptr_t read_only_start, read_only_end; /* the pages that the loader has protected */
    const Elf64_Dyn *dynamic;                 /* NULL if the library is left alone */
    size_t position;                          /* in the loader's list, from 1 */
};

static size_t visited_count; /* the loader appends new libraries to its list */
static unsigned long long unload_count;

static uintptr_t find_value(const struct library *l, Elf64_Sxword tag)
{
    for (const Elf64_Dyn *entry = l->dynamic; entry->d_tag != DT_NULL; entry++)
        if (entry->d_tag == tag)
            return entry->d_un.d_val;
    return 0;
}

static const void *find_table(const struct library *l, Elf64_Sxword tag)
{
    /* The loader relocates these entries, except in a read-only dynamic section. */
    uintptr_t address = find_value(l, tag);
    return (const void *)(address && address < l->base ? address + l->base : address);
}

static uintptr_t page_of(uintptr_t address)
{
    return address & ~((uintptr_t)sysconf(_SC_PAGESIZE) - 1);
}

static void write_slot(const struct library *l, uintptr_t slot, uintptr_t hook)
{
    if (*(uintptr_t *)slot == hook)
        return;
    bool is_protected = slot >= l->read_only_start && slot < l->read_only_end;
    if (is_protected && mprotect((void *)page_of(slot), 1, PROT_READ | PROT_WRITE) < 0)
        return;
    __atomic_store_n((uintptr_t *)slot, hook, __ATOMIC_RELEASE);
    if (is_protected)
        IGNORE_RESULT(mprotect((void *)page_of(slot), 1, PROT_READ)); /* it works either way */
}

static void hook_table(const struct library *l, const Elf64_Rela *table, size_t first, size_t size)
{
    const Elf64_Sym *symbols = find_table(l, DT_SYMTAB);
    const char *names = find_table(l, DT_STRTAB);
    if (!table || !symbols || !names)
        return;
    for (size_t i = first; i < size / sizeof *table; i++) {
        const Elf64_Sym *symbol = &symbols[ELF64_R_SYM(table[i].r_info)];
        if (!IS_IMPORT(ELF64_R_TYPE(table[i].r_info)) || symbol->st_shndx != SHN_UNDEF)
            continue;
        uintptr_t hook = find_hook(names + symbol->st_name);
        if (hook)
            write_slot(l, l->base + table[i].r_offset, hook);
    }
}

/* Returns whether the library defines a function that the hooks call. A preloaded one may implement
 * it by opening a file, as libfaketime does for the clock, and hooking that would recurse. */
static bool serves_hooks(const struct library *l, void *handle)
{
    static const char *const called[] = {"open64", "openat64", "fopen64", "fstat64",
                                         "getcwd", "readlink", "getpid",  "clock_gettime"};
    for (size_t i = 0; i < sizeof called / sizeof *called; i++)
        if ((uintptr_t)dlsym(handle, called[i]) - l->base < l->end - l->base)
            return true;
    return false;
}

static void hook_library(const struct library *l)
{
    /* dlopen() waits for a thread that is still relocating the library, and keeps it loaded. */
    void *handle = dlopen(l->name, RTLD_LAZY | RTLD_NOLOAD);
    if (!handle)
        return;
    struct link_map *map;
    if (dlinfo(handle, RTLD_DI_LINKMAP, &map) == 0 && (const void *)map->l_ld == l->dynamic &&
        !serves_hooks(l, handle)) {
        hook_table(l, find_table(l, DT_JMPREL), 0, find_value(l, DT_PLTRELSZ));
        /* The first DT_RELACOUNT relocations, which are most of them, have no symbol. */
        hook_table(l, find_table(l, DT_RELA), find_value(l, DT_RELACOUNT),
                   find_value(l, DT_RELASZ));
    }
    dlclose(handle);
}

static bool is_left_alone(const char *name)
{
    if (!strchr(name, '/')) /* the interpreter's executable, or the vDSO */
        return true;
    /* Two copies of this extension would call each other for ever. */
    return strstr(name, "/libpython3") || strstr(name, "/libreitos-") || strstr(name, "/_state.");
}

/* A callback of dl_iterate_phdr(). Describes the first library that has not been visited. */
static int find_next(struct dl_phdr_info *info, size_t size, void *ret)
{
    (void)size;
    struct library *l = ret;
    if (info->dlpi_subs != unload_count) /* the positions have shifted */
        visited_count = 0;
    unload_count = info->dlpi_subs;
    if (++l->position <= visited_count)
        return 0;
    visited_count = l->position;
    l->base = info->dlpi_addr;
    snprintf(l->name, sizeof l->name, "%s", info->dlpi_name);
    for (size_t i = 0; i < info->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &info->dlpi_phdr[i];
        uintptr_t start = l->base + segment->p_vaddr;
        if (segment->p_type == PT_LOAD) /* they are in ascending order */
            l->end = start + segment->p_memsz;
        bool is_this_extension = start == (uintptr_t)_DYNAMIC;
        if (segment->p_type == PT_DYNAMIC && !is_this_extension && !is_left_alone(l->name))
            l->dynamic = (const Elf64_Dyn *)start;
        if (segment->p_type == PT_GNU_RELRO) {
            l->read_only_start = page_of(start);
            l->read_only_end = page_of(start + segment->p_memsz);
        }
    }
    return 1;
}

void open_hooks_refresh(void)
{
    for (;;) {
        struct library next = {0};
        if (!dl_iterate_phdr(find_next, &next))
            return;
        if (next.dynamic)
            hook_library(&next);
    }
}

void open_hooks_lead_to(void *library)
{
    observer = library;
    next_open = dlsym(library, "open64");
    next_openat = dlsym(library, "openat64");
    next_fopen = dlsym(library, "fopen64");
    next_rename = dlsym(library, "rename");
    visited_count = 0;
    open_hooks_refresh();
}
