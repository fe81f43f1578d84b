/* Tests whether a store accepts writes, without changing it. Blocking; any thread. Not part of
 * libreitos-store's interface. */
#ifndef REITOS_STORE_PROBE_H
#define REITOS_STORE_PROBE_H

#include "store/store.h"

/* Returns the error that a small save would get: ERR_FULL, or that of a system call. The store may
 * be open for reading only. */
int store_probe(struct store *s, struct err *e) WARN_UNUSED;

#endif
