#include "store/scrub.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "store/store_int.h"

bool scrub_has_damaged_format(const char *path)
{
    autofree char *file = xasprintf("%s/format", path);
    autobuf struct buf text = BUF_INIT(STORE_FORMAT_MAX);
    int rc = fs_read_path(file, STORE_FORMAT_MAX, &text, NULL);
    return rc == ERR_TOO_LARGE || (rc == 0 && format_of_store(buf_str(&text)) == 0);
}

/* A chunk that is damaged in one pack may have an earlier copy in this one. */
static int adopt_copies(struct store *s, uint32_t number, const struct pack_scan *scan,
                        struct err *e)
{
    autofd int fd = -1;
    int rc = packs_open(s, number, &fd, e);
    for (size_t i = 0; i < scan->n && rc == 0; i++) {
        const struct entry *n = &scan->entries[i];
        autobuf struct buf body = BUF_INIT(PACK_BODY_MAX);
        if (!index_find(&s->index, &n->id) && pack_read(fd, n, &body, NULL) == 0 &&
            pack_body_is(n, &body))
            index_add(&s->index, n);
    }
    return rc;
}

/* 1 if all its records are in use, in which case an exact collection leaves it alone. */
static int is_sound(struct store *s, uint32_t number, struct err *e)
{
    struct pack_scan scan = {0};
    if (pack_index_read(s->dirfd, number, &scan, NULL) < 0)
        return 0;
    int rc = adopt_copies(s, number, &scan, e);
    bool is_used = scan.damaged == 0;
    for (size_t i = 0; i < scan.n && is_used; i++) {
        const struct entry *n = index_find(&s->index, &scan.entries[i].id);
        is_used = n && n->pack == number;
    }
    free(scan.entries);
    return rc < 0 ? rc : is_used;
}

static int link_pack(const struct store *s, uint32_t number, int folder, struct err *e)
{
    char name[PACK_NAME_MAX];
    pack_name(number, "pack", name);
    if (linkat(s->dirfd, name, folder, name, 0) < 0 || fsync(folder) < 0)
        return err_errno(e, errno, "cannot keep %s/packs/%s", s->path, name);
    return 0;
}

static int visit_all(void *arg, store_visit_fn visit, void *visit_arg, struct err *e)
{
    const struct store *s = arg;
    (void)e;
    for (size_t i = 0; i < s->index.cap; i++)
        if (!chunk_id_is_none(&s->index.slots[i].id))
            visit(visit_arg, &s->index.slots[i].id);
    return 0;
}

int scrub_replace_packs(struct store *s, const char *folder, struct err *e)
{
    autofree uint32_t *numbers = NULL;
    size_t n = 0;
    int moved = 0;
    autofd int to = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int rc = to < 0 ? err_errno(e, errno, "%s", folder) : pack_list(s->dirfd, &numbers, &n, e);
    for (size_t i = 0; i < n && rc >= 0; i++) {
        rc = is_sound(s, numbers[i], e);
        moved += rc == 0;
        if (rc == 0)
            rc = link_pack(s, numbers[i], to, e);
    }
    struct store_gc_result result = {0};
    if (rc >= 0)
        rc = store_gc(s, &(struct store_gc_options){.exact = 1}, visit_all, s, &result, e);
    if (rc >= 0 && result.stuck)
        rc = err_set(e, ERR_IO,
                     "%s: the disk cannot read some packs; copy the folder to another disk",
                     s->path);
    return rc < 0 ? rc : moved;
}
