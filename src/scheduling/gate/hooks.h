/* Hooks around driver functions. Any thread; a hook lasts as long as the process.
 *
 * Every driver function returns a CUresult, and takes at most 16 words and two floating-point
 * values. On x86-64 and AArch64 a caller may pass more arguments than the callee reads, so one
 * signature forwards them all, whatever the version of the API.
 */
#ifndef REITOS_GATE_HOOKS_H
#define REITOS_GATE_HOOKS_H

#include "gate/classify.h"

#define DRIVER_PARAMS                                                                          \
    void *a0, void *a1, void *a2, void *a3, void *a4, void *a5, void *a6, void *a7, void *a8,  \
        void *a9, void *a10, void *a11, void *a12, void *a13, void *a14, void *a15, double f0, \
        double f1
#define DRIVER_ARGS a0, a1, a2, a3, a4, a5, a6, a7, a8, a9, a10, a11, a12, a13, a14, a15, f0, f1
#define HOOKS_MAX 2048
#define WORD_ARGUMENTS 16

typedef int (*driver_fn)(DRIVER_PARAMS);
typedef void *(*dlsym_fn)(void *handle, const char *name);

struct driver_call {
    driver_fn real;
    const struct call_rule *rule;
    int (*handler)(const struct driver_call *call); /* see backing.h; or NULL */
    void *args[WORD_ARGUMENTS];
    double f0, f1;
};

int driver_call_run(const struct driver_call *call); /* calls `real` */

/* The hook for the driver function `real`. NULL if `real` is NULL or all hooks are in use.
 * `cuda_version` is as for classify_call(). */
void *hooks_wrap(const char *name, int cuda_version, void *real);
/* The driver's own function, or NULL if it has none. It is looked up once and kept in `cache`. */
void *hooks_unhooked(_Atomic(void *) *cache, const char *name);
/* Must precede a call of such a function outside a hook. Store 0 in the result afterwards. */
_Atomic unsigned *hooks_enter_driver(void);
/* Runs hook number `slot`. The number travels in a floating-point register, which leaves the stack
 * arguments in place and reduces each thunk to a jump. */
int hooks_dispatch(DRIVER_PARAMS, double slot);

extern const driver_fn hook_thunks[HOOKS_MAX]; /* thunks.c: each passes its index as `slot` */
dlsym_fn libc_dlsym(void);                     /* lookup.c */
bool lookup_is_in_library(const void *address, const char *name); /* a part of its path */

#endif
