/* Numbers as people write them. Any thread. */
#ifndef REITOS_BASE_NUMBER_H
#define REITOS_BASE_NUMBER_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

/* "2" or "0.25" times `unit`, at most 2^40, cut to a whole number; digits after the sixth of a
 * fraction do not count, and with a unit of 1 there is none.
 * ERR_INVALID when it is no number, negative or beyond `max`. */
int number_decimal(const char *text, size_t len, int64_t unit, int64_t max,
                   int64_t *ret) WARN_UNUSED;
/* "12" or "0.25": no sign and no exponent, and six digits of a fraction count. */
int number_real(const char *text, int64_t max, double *ret) WARN_UNUSED;
/* "30m", "1.5s", "200ms": a number and ms, s, m, h or d (or "min", "hours" and so on) in any
 * letter case. Returns microseconds; at most ten years. */
int number_time(const char *text, int64_t *ret) WARN_UNUSED;
/* "8G", "1.5T", "4096": bytes, with K, M, G and T as powers of 1024. "8g", "8GB", "8Gi" and
 * "8 GiB" all mean "8G". */
int number_bytes(const char *text, int64_t *ret) WARN_UNUSED;

/* -1, 0 or 1, as qsort() expects, for two numbers or pointers. Evaluates each twice. */
#define COMPARE(a, b) (((a) > (b)) - ((a) < (b)))

#endif
