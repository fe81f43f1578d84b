#include "mirror/mpack.h"

#include <assert.h>
#include <errno.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"

#define MAGIC 0x50494d52u /* "RMIP" */
#define FORMAT 1
#define HEADER 24

static bool is_mappable(const struct entry *n)
{
    return (n->flags & (ENTRY_PIECE | ENTRY_ZSTD)) == ENTRY_PIECE;
}

/* Pieces go last and keep their order, so that each buffer is one extent. */
static void move_pieces_last(struct mpack *p)
{
    struct entry *ordered = xcalloc(p->n, sizeof *ordered);
    size_t n = 0;
    for (int pieces = 0; pieces < 2; pieces++)
        for (size_t i = 0; i < p->n; i++)
            if (is_mappable(&p->entries[i]) == pieces)
                ordered[n++] = p->entries[i];
    free(p->entries);
    p->entries = ordered;
}

void mpack_lay_out(struct mpack *p, struct buf *head)
{
    assert(p->n > 0 && p->n <= MPACK_ENTRIES_MAX);
    size_t len = HEADER + p->n * INDEX_ENTRY;
    autofree uint8_t *bytes = xcalloc(1, len);
    move_pieces_last(p);
    p->bytes = len;
    for (size_t i = 0; i < p->n; i++) {
        struct entry *n = &p->entries[i];
        n->offset = is_mappable(n) ? pack_align(p->bytes, PACK_PAGE) : p->bytes;
        p->bytes = n->offset + n->stored;
        pack_row_put(n, bytes + HEADER + i * INDEX_ENTRY);
    }
    put_le32(bytes, MAGIC);
    put_le32(bytes + 8, FORMAT);
    put_le32(bytes + 12, (uint32_t)p->n);
    put_le32(bytes + 16, crc32c(0, bytes + HEADER, len - HEADER));
    put_le32(bytes + 4, crc32c(0, bytes + 8, HEADER - 8));
    if (buf_append(head, bytes, len) < 0)
        abort(); /* the caller's buffer is too small for any index */
}

static bool is_usable(const struct entry *n, uint64_t file_bytes)
{
    return !chunk_id_is_none(&n->id) && n->stored <= PACK_BODY_MAX && n->plain <= PACK_BODY_MAX &&
           n->offset <= file_bytes && n->stored <= file_bytes - n->offset &&
           (!is_mappable(n) || (n->offset % PACK_PAGE == 0 && n->plain == n->stored));
}

static int read_entries(mpack_reader read, void *arg, const uint8_t *header, struct mpack *p,
                        struct err *e)
{
    size_t count = get_le32(header + 12), len = count * INDEX_ENTRY;
    if (count == 0 || count > MPACK_ENTRIES_MAX || HEADER + len > p->bytes)
        return 0;
    autofree uint8_t *rows = xmalloc(len);
    int rc = read(arg, rows, len, HEADER, e);
    if (rc < 0 || crc32c(0, rows, len) != get_le32(header + 16))
        return rc;
    p->entries = xcalloc(count, sizeof *p->entries);
    for (size_t i = 0; i < count; i++) {
        struct entry n = pack_row_get(rows + i * INDEX_ENTRY);
        if (is_usable(&n, p->bytes))
            p->entries[p->n++] = n;
    }
    p->damaged = p->n < count;
    return 0;
}

int mpack_read_with(mpack_reader read, void *arg, uint64_t bytes, struct mpack *ret, struct err *e)
{
    uint8_t header[HEADER] = {0};
    struct mpack p = {.bytes = bytes, .damaged = true};
    int rc = bytes >= HEADER ? read(arg, header, HEADER, 0, e) : 0;
    bool valid =
        get_le32(header) == MAGIC && get_le32(header + 4) == crc32c(0, header + 8, HEADER - 8);
    if (rc == 0 && valid && get_le32(header + 8) > FORMAT)
        rc = err_set(e, ERR_UNSUPPORTED, "a newer release wrote it; upgrade REITOS");
    if (rc == 0 && valid)
        rc = read_entries(read, arg, header, &p, e);
    if (rc == 0)
        *ret = p;
    return rc;
}

static int read_descriptor(void *arg, void *out, size_t len, uint64_t offset, struct err *e)
{
    return pack_pread(*(int *)arg, out, len, offset, e);
}

int mpack_read(int fd, struct mpack *ret, struct err *e)
{
    struct stat st;
    if (fstat(fd, &st) < 0)
        return err_errno(e, errno, "reading a pack");
    if (S_ISREG(st.st_mode))
        return mpack_read_with(read_descriptor, &fd, (uint64_t)st.st_size, ret, e);
    *ret = (struct mpack){.bytes = (uint64_t)st.st_size, .damaged = true};
    return 0;
}
