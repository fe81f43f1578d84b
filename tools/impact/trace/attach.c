/* Installs the hooks in a running process by rewriting each object's global offset table. */
#include <errno.h>
#include <link.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "impact/trace/hook.h"

#define REMEMBERED_MAX 2048

#if defined(__x86_64__)
#define IS_IMPORT(type) ((type) == R_X86_64_JUMP_SLOT || (type) == R_X86_64_GLOB_DAT)
#elif defined(__aarch64__)
#define IS_IMPORT(type) ((type) == R_AARCH64_JUMP_SLOT || (type) == R_AARCH64_GLOB_DAT)
#else
#define IS_IMPORT(type) false
#endif

extern const struct trace_hook __start_trace_hooks[], __stop_trace_hooks[];

struct object {
    uintptr_t base;
    uintptr_t read_only_begin, read_only_end; /* pages that the loader has protected */
    const Elf64_Dyn *dynamic;
};

void *hook_scope = RTLD_NEXT;
static const void *patched[REMEMBERED_MAX];
static size_t patched_count, redirected_count;
static unsigned long long unload_count;

static void *find_hook(const char *name)
{
    for (const struct trace_hook *h = __start_trace_hooks; h < __stop_trace_hooks; h++)
        if (*h->name == *name && !strcmp(h->name, name))
            return h->function;
    return NULL;
}

static uintptr_t find_value(const struct object *o, Elf64_Sxword tag)
{
    for (const Elf64_Dyn *d = o->dynamic; d->d_tag != DT_NULL; d++)
        if (d->d_tag == tag)
            return d->d_un.d_val;
    return 0;
}

static const void *find_table(const struct object *o, Elf64_Sxword tag)
{
    /* The loader relocates these entries, except in a read-only dynamic section. */
    uintptr_t address = find_value(o, tag);
    return (const void *)(address && address < o->base ? address + o->base : address);
}

static int write_slot(const struct object *o, uintptr_t slot, void *function)
{
    size_t page_size = (size_t)getpagesize();
    void *page = (void *)(slot & ~(page_size - 1));
    bool protected = slot >= o->read_only_begin && slot < o->read_only_end;
    if (protected && mprotect(page, page_size, PROT_READ | PROT_WRITE) < 0)
        return errno;
    __atomic_store_n((void **)slot, function, __ATOMIC_RELEASE);
    redirected_count++;
    return protected && mprotect(page, page_size, PROT_READ) < 0 ? errno : 0;
}

static int patch_table(const struct object *o, Elf64_Sxword table_tag, Elf64_Sxword size_tag)
{
    const Elf64_Rela *table = find_table(o, table_tag);
    const Elf64_Sym *symbols = find_table(o, DT_SYMTAB);
    const char *names = find_table(o, DT_STRTAB);
    size_t count = table && symbols && names ? find_value(o, size_tag) / sizeof *table : 0;
    for (size_t i = 0; i < count; i++) {
        if (!IS_IMPORT(ELF64_R_TYPE(table[i].r_info)))
            continue;
        const Elf64_Sym *symbol = &symbols[ELF64_R_SYM(table[i].r_info)];
        void *hook = symbol->st_shndx == SHN_UNDEF ? find_hook(names + symbol->st_name) : NULL;
        int error = hook ? write_slot(o, o->base + table[i].r_offset, hook) : 0;
        if (error)
            return error;
    }
    return 0;
}

static int patch_object(struct dl_phdr_info *info, size_t size, void *unused)
{
    (void)size, (void)unused;
    struct object o = {.base = info->dlpi_addr};
    uintptr_t page_mask = ~((uintptr_t)getpagesize() - 1);
    if (info->dlpi_subs != unload_count) /* an address may have been reused */
        patched_count = 0;
    unload_count = info->dlpi_subs;
    for (size_t i = 0; i < patched_count; i++)
        if (patched[i] == info->dlpi_phdr)
            return 0;
    for (const Elf64_Phdr *p = info->dlpi_phdr; p < info->dlpi_phdr + info->dlpi_phnum; p++) {
        if (p->p_type == PT_DYNAMIC)
            o.dynamic = (const Elf64_Dyn *)(o.base + p->p_vaddr);
        if (p->p_type == PT_GNU_RELRO) {
            o.read_only_begin = (o.base + p->p_vaddr) & page_mask;
            o.read_only_end = (o.base + p->p_vaddr + p->p_memsz) & page_mask;
        }
    }
    if (!o.dynamic)
        return 0;
    int error = patch_table(&o, DT_JMPREL, DT_PLTRELSZ);
    if (!error)
        error = patch_table(&o, DT_RELA, DT_RELASZ);
    if (!error && patched_count < REMEMBERED_MAX)
        patched[patched_count++] = info->dlpi_phdr;
    return error;
}

/* The successor of a library that was not preloaded is libc itself. The redirected calls would then
 * bypass libreitos-audit.so. */
static void follow_audit_library(void)
{
    void *audit = dlopen("libreitos-audit.so", RTLD_LAZY | RTLD_NOLOAD);
    if (audit && !dlsym(dlopen(NULL, RTLD_LAZY), "reitos_trace_api"))
        hook_scope = audit;
}

int trace_attach_hooks(void)
{
    if (!redirected_count)
        follow_audit_library();
    int error = dl_iterate_phdr(patch_object, NULL);
    return error || redirected_count ? error : ENOTSUP;
}
