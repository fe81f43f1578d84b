/* Macros that interpose a libc function. An assembler label gives each hook its exported name, so
 * the redirections and attributes in libc's headers do not apply to it. Any thread. */
#ifndef REITOS_AUDIT_HOOK_H
#define REITOS_AUDIT_HOOK_H

#include <dlfcn.h>
#include <stdlib.h>

#include "audit/log.h"

/* Returns libc's definition of `name`, cached in *slot. Aborts if there is none. */
static inline void *hook_find_next(void *_Atomic *slot, const char *name)
{
    /* __xstat and its relatives, which manylinux wheels call, may have no default version. */
    static const char *const versions[] = {"GLIBC_2.2.5", "GLIBC_2.4", "GLIBC_2.17"};
    void *next = *slot;
    if (next)
        return next;
    next = dlsym(RTLD_NEXT, name);
    for (size_t i = 0; !next && i < sizeof versions / sizeof *versions; i++)
        next = dlvsym(RTLD_NEXT, name, versions[i]);
    if (!next)
        abort();
    *slot = next;
    return next;
}

/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and parameter lists */
#define HOOK_DECLARE(type, name, params) AUDIT_EXPORT type hook_##name params __asm__(#name)

/* Evaluates `before`, calls libc's function, then evaluates `after`, which can use `result`. */
#define HOOK_AROUND(type, name, params, args, before, after) \
    HOOK_DECLARE(type, name, params);                        \
    type hook_##name params                                  \
    {                                                        \
        static void *_Atomic slot;                           \
        type(*next) params = hook_find_next(&slot, #name);   \
        before;                                              \
        type result = next args;                             \
        after;                                               \
        return result;                                       \
    }                                                        \
    struct hook_requires_semicolon

#define HOOK(type, name, params, args, before) \
    HOOK_AROUND(type, name, params, args, before, (void)0)

/* Also hooks the large-file variant. */
#define HOOK64(type, name, params, args, before) \
    HOOK(type, name, params, args, before);      \
    HOOK(type, name##64, params, args, before)
/* NOLINTEND(bugprone-macro-parentheses) */

#endif
