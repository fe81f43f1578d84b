/* Memory for control structures, and cleanup attributes.
 *
 * The x-functions never return NULL: a process that cannot get a few bytes for its own bookkeeping
 * prints one line and aborts. They are for sizes that the program itself bounds. Sizes chosen by a
 * peer go through `struct buf` (base/buf.h), which has a ceiling and fails with an error.
 * Any thread. Memory is released with free().
 */
#ifndef REITOS_BASE_ALLOC_H
#define REITOS_BASE_ALLOC_H

#include <stddef.h>
#include <stdlib.h>

void *xmalloc(size_t n);
void *xcalloc(size_t n, size_t size); /* checks n * size for overflow */
void *xrealloc(void *p, size_t n);
char *xstrdup(const char *s); /* NULL gives NULL */
char *xstrndup(const char *s, size_t n);
char *xasprintf(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* A growing array is a pointer, NULL at first, and a count. The capacity doubles whenever the count
 * reaches a power of two, so it needs no field, but nothing else may allocate the array. The count
 * may fall. ARRAY_RESERVE() makes items[count] valid; both macros may move the array. */
void *xgrow(void *items, size_t count, size_t size);
#define ARRAY_RESERVE(items, count) ((items) = xgrow(items, count, sizeof(__typeof__(*(items)))))
#define ARRAY_APPEND(items, count, ...) \
    do {                                \
        ARRAY_RESERVE(items, count);    \
        (items)[count] = __VA_ARGS__;   \
        (count)++;                      \
    } while (0)

/* For a process that lives long, so that the memory of a peak is not kept for ever. alloc_setup(),
 * called first, has glibc give back the free end of each thread's heap (left to itself it learns to
 * keep up to 64 MiB of each); alloc_trim(), now and then, what is free between blocks, when all
 * free memory is more than `keep` bytes. The latter takes milliseconds: not for a loop's thread. */
void alloc_setup(void);
void alloc_trim(size_t keep);

/* `autofree char *p = NULL;` frees at scope end; `return STEAL(p);` hands it on. */
static inline void autofree_fn(void *p)
{
    free(*(void **)p);
}
static inline void autofd_fn(int *fd);
#define autofree __attribute__((cleanup(autofree_fn), unused))
#define autofd __attribute__((cleanup(autofd_fn)))
#define STEAL(p)                    \
    __extension__({                 \
        __typeof__(p) steal_ = (p); \
        (p) = NULL;                 \
        steal_;                     \
    })
#define STEAL_FD(fd)       \
    __extension__({        \
        int steal_ = (fd); \
        (fd) = -1;         \
        steal_;            \
    })

#define COUNTOF(a) (sizeof(a) / sizeof((a)[0]))

#include <unistd.h>
static inline void autofd_fn(int *fd)
{
    if (*fd >= 0)
        close(*fd);
}

#endif
