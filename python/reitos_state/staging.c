#include "staging.h"

#include <assert.h>
#include <string.h>
#include <sys/mman.h>

#include "base/err.h"

#define HUGE_PAGE ((size_t)2 << 20)

static void *map_area(size_t size)
{
    void *base = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (base == MAP_FAILED)
        return base;
    /* The shim recognizes the area by this otherwise useless pair of flags (proc/ksender.c). */
    if (madvise(base, size, MADV_DONTFORK) < 0 || madvise(base, size, MADV_WIPEONFORK) < 0) {
        munmap(base, size);
        return MAP_FAILED;
    }
    IGNORE_RESULT(madvise(base, size, MADV_HUGEPAGE)); /* small pages are only slower */
    return base;
}

bool staging_reserve(struct staging *s, size_t bytes, bool keep)
{
    size_t size = (bytes + HUGE_PAGE - 1) / HUGE_PAGE * HUGE_PAGE;
    if (size > s->size) {
        void *base = s->base ? mremap(s->base, s->size, size, MREMAP_MAYMOVE) : map_area(size);
        if (base == MAP_FAILED)
            return false;
        s->base = base;
        s->size = size;
    }
    s->used = 0;
    s->is_kept |= keep;
    return true;
}

const void *staging_copy(struct staging *s, const void *data, size_t len)
{
    assert(len > 0 && s->used <= s->size);
    if (len > s->size - s->used)
        return NULL;
    void *copy = memcpy(s->base + s->used, data, len);
    s->used += len;
    return copy;
}

void staging_finish(struct staging *s)
{
    if (!s->is_kept || madvise(s->base, s->size, MADV_FREE) < 0)
        staging_release(s);
}

void staging_release(struct staging *s)
{
    if (s->base) {
        /* munmap() alone hides the mapping from the shim before it frees the pages. */
        IGNORE_RESULT(madvise(s->base, s->size, MADV_DONTNEED));
        munmap(s->base, s->size);
    }
    *s = (struct staging){0};
}
