/* Interposes a libc function as src/common/audit does, and lists the hook for attach.c. */
#ifndef REITOS_TRACE_HOOK_H
#define REITOS_TRACE_HOOK_H

#include "audit/hook.h"

struct trace_hook {
    const char *name;
    void *function;
};

#define TRACE_REGISTER(name)                     \
    static const struct trace_hook listed_##name \
        __attribute__((used, section("trace_hooks"), aligned(8))) = {#name, (void *)hook_##name}

#define TRACE_HOOK(type, name, params, args, before, after) \
    HOOK_AROUND(type, name, params, args, before, after);   \
    TRACE_REGISTER(name)

/* Also hooks the large-file variant. */
#define TRACE_HOOK64(type, name, params, args, before, after) \
    TRACE_HOOK(type, name, params, args, before, after);      \
    TRACE_HOOK(type, name##64, params, args, before, after)

/* Redirects the calls of all loaded objects to the hooks, for a process that did not preload the
 * library. Returns 0 or an errno value. One thread at a time. */
int trace_attach_hooks(void);

#endif
