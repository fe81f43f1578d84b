/* Macros that interpose a libc function. An assembler label gives each hook its exported name, so
 * the redirections and attributes in libc's headers do not apply to it. Any thread. */
#ifndef REITOS_AUDIT_HOOK_H
#define REITOS_AUDIT_HOOK_H

#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>

#include "audit/log.h"

/* The section `hook_slots` holds one for each hook. Without `used`, clang drops the names. */
struct hook_slot {
    void *_Atomic next;
    const char *name;
};

/* The handle in which dlsym() finds the hooks' successors. Each library defines it. */
extern __attribute__((visibility("hidden"))) void *hook_scope;

/* A program that probes for a function, such as statx(), finds the hook even if libc is too old. */
static inline long hook_fail(void)
{
    errno = ENOSYS;
    return -1;
}

/* Returns the next definition of `name`, usually libc's, cached in *slot. */
static inline void *hook_find_next(void *_Atomic *slot, const char *name)
{
    /* __xstat and its relatives, which manylinux wheels call, may have no default version. */
    static const char *const versions[] = {"GLIBC_2.2.5", "GLIBC_2.4", "GLIBC_2.17"};
    void *next = *slot;
    if (next)
        return next;
    next = dlsym(hook_scope, name);
    for (size_t i = 0; !next && i < sizeof versions / sizeof *versions; i++)
        next = dlvsym(hook_scope, name, versions[i]);
    *slot = next ? next : (void *)hook_fail;
    return *slot;
}

#define HOOK_SLOT(function)      \
    static struct hook_slot slot \
        __attribute__((used, section("hook_slots"), aligned(8))) = {.name = #function}

/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and parameter lists */
#define HOOK_DECLARE(type, name, params) AUDIT_EXPORT type hook_##name params __asm__(#name)

/* Evaluates `before`, calls libc's function, then evaluates `after`, which can use `result`. */
#define HOOK_AROUND(type, name, params, args, before, after)    \
    HOOK_DECLARE(type, name, params);                           \
    type hook_##name params                                     \
    {                                                           \
        HOOK_SLOT(name);                                        \
        type(*next) params = hook_find_next(&slot.next, #name); \
        before;                                                 \
        type result = next args;                                \
        after;                                                  \
        return result;                                          \
    }                                                           \
    struct hook_requires_semicolon

#define HOOK(type, name, params, args, before) \
    HOOK_AROUND(type, name, params, args, before, (void)0)

/* Also hooks the large-file variant. */
#define HOOK64(type, name, params, args, before) \
    HOOK(type, name, params, args, before);      \
    HOOK(type, name##64, params, args, before)
/* NOLINTEND(bugprone-macro-parentheses) */

#endif
