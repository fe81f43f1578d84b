#include "base/alloc.h"

#include <malloc.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#define HEAP_KEEP (4 << 20) /* bytes */

static void *checked(void *p, size_t n)
{
    if (!p && n) {
        fprintf(stderr, "reitos: out of memory (%zu bytes)\n", n);
        abort();
    }
    return p;
}

void *xmalloc(size_t n)
{
    return checked(malloc(n ? n : 1), n);
}

void *xcalloc(size_t n, size_t size)
{
    return checked(calloc(n ? n : 1, size ? size : 1), n);
}

void *xrealloc(void *p, size_t n)
{
    return checked(realloc(p, n ? n : 1), n);
}

void *xgrow(void *items, size_t count, size_t size)
{
    if (count & (count - 1))
        return items;
    return xrealloc(items, (count ? 2 * count : 1) * size);
}

char *xstrdup(const char *s)
{
    return s ? checked(strdup(s), 1) : NULL;
}

char *xstrndup(const char *s, size_t n)
{
    return checked(strndup(s, n), 1);
}

char *xasprintf(const char *fmt, ...)
{
    char *out = NULL;
    va_list ap;
    va_start(ap, fmt);
    int n = vasprintf(&out, fmt, ap);
    va_end(ap);
    return checked(n < 0 ? NULL : out, 1);
}

void alloc_setup(void)
{
    mallopt(M_MMAP_THRESHOLD, HEAP_KEEP);
    mallopt(M_TRIM_THRESHOLD, HEAP_KEEP);
}

void alloc_trim(size_t keep)
{
#if __GLIBC_PREREQ(2, 33)
    size_t unused = mallinfo2().fordblks;
#else
    size_t unused = (unsigned)mallinfo().fordblks; /* modulo 4 GiB */
#endif
    if (unused > keep)
        malloc_trim(0);
}
