/* Which functions of the CUDA driver API need a lease. Pure; any thread. */
#ifndef REITOS_GATE_CLASSIFY_H
#define REITOS_GATE_CLASSIFY_H

enum call_class {
    CALL_USE, /* needs a lease once the process has a context; the class of unknown names */
    /* These always need a lease. */
    CALL_CREATE,
    CALL_MAP_HOST, /* lets the GPU write to host memory */
    CALL_RETAIN,
    CALL_NEW_CONTEXT,
    /* These need one only while the process is checkpointed, unless query_cache.h has the answer.
     */
    CALL_QUERY,
    CALL_DESTROY,
    CALL_DROP_PRIMARY,
    CALL_SET_CONTEXT,
    CALL_GET_CONTEXT,
    CALL_GET_DEVICE,
    CALL_GET_PRIMARY,
    CALL_GET_COUNT,
    /* These never need one. */
    CALL_STATELESS,
    CALL_INIT,  /* cuInit */
    CALL_LOOKUP /* cuGetProcAddress */
};

/* `name` may have a version or stream suffix, as in "cuMemcpyHtoD_v2_ptds". */
enum call_class classify_call(const char *name);

#endif
