/* <data>/run/store.problem says why the daemon cannot open its store. Kernels then have no state
 * channel, so the shim reports the cause to their notebooks. Blocking; any thread. */
#ifndef REITOS_BASE_STORE_PROBLEM_H
#define REITOS_BASE_STORE_PROBLEM_H

/* NULL removes the file. Logs errors. */
void store_problem_set(const char *data, const char *reason);
/* Heap; NULL if there is none. */
char *store_problem_get(const char *data);

#endif
