/* Reading back a whole pack, and the index files that spare it. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"
#include "base/formats/number.h"
#include "store/pack_int.h"

static int by_number(const void *a, const void *b)
{
    uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;
    return COMPARE(x, y);
}

int pack_list(int dirfd, uint32_t **ret, size_t *ret_n, struct err *e)
{
    int fd = openat(dirfd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd < 0 ? NULL : fdopendir(fd);
    if (!d)
        return err_errno(e, errno, "listing packs");
    uint32_t *list = NULL;
    size_t n = 0;
    const struct dirent *ent;
    while ((ent = readdir(d))) {
        char *end, name[PACK_NAME_MAX];
        unsigned long number = strtoul(ent->d_name, &end, 10);
        if (number == 0 || number > UINT32_MAX ||
            strcmp(pack_name((uint32_t)number, "pack", name), ent->d_name) != 0)
            continue;
        ARRAY_APPEND(list, n, (uint32_t)number);
    }
    closedir(d);
    if (n)
        qsort(list, n, sizeof *list, by_number);
    *ret = list;
    *ret_n = n;
    return 0;
}

/* ---- scanning ---- */

struct scanner {
    int fd;
    uint32_t number;
    uint64_t size;
    struct pack_scan *out;
    size_t cap;
    struct buf body;
    int distrust; /* after a damaged stretch: only what has the digest that it names is believed */
};

static void add(struct scanner *s, const struct entry *n)
{
    struct pack_scan *out = s->out;
    if (out->n == s->cap)
        out->entries =
            xrealloc(out->entries, (s->cap = s->cap ? 2 * s->cap : 64) * sizeof *out->entries);
    out->entries[out->n++] = *n;
}

/* 1: read. What the disk does not give may come at another time, unlike what is damaged. */
static int fetch(const struct scanner *s, void *data, size_t len, uint64_t offset)
{
    if (offset + len > s->size)
        return 0;
    if (pack_pread(s->fd, data, len, offset, NULL) == 0)
        return 1;
    s->out->unread = 1;
    return 0;
}

/* 1: the content is whole. */
static int whole(struct scanner *s, const struct entry *n)
{
    char *at;
    buf_clear(&s->body);
    if (n->plain > PACK_BODY_MAX || buf_reserve(&s->body, n->stored, &at) < 0 ||
        !fetch(s, at, n->stored, n->offset) || crc32c(0, at, n->stored) != n->crc)
        return 0;
    if (!s->distrust)
        return 1;
    return pack_read(s->fd, n, &s->body, NULL) == 0 && pack_body_is(n, &s->body);
}

/* Each returns the offset behind the record, 0 when it is not whole. */
static uint64_t scan_chunk(struct scanner *s, const uint8_t *head, uint64_t offset)
{
    uint64_t stored = get_le64(head + 16), plain = get_le64(head + 24);
    if (stored > PACK_BODY_MAX || plain > PACK_BODY_MAX)
        return 0;
    struct entry n = {.flags = head[9] & ENTRY_ON_DISK,
                      .pack = s->number,
                      .stored = (uint32_t)stored,
                      .plain = (uint32_t)plain,
                      .crc = get_le32(head + 12),
                      .offset = offset + PACK_RECORD_HEAD};
    memcpy(n.id.b, head + 32, CHUNK_ID_BYTES);
    if (chunk_id_is_none(&n.id) || !whole(s, &n))
        return 0;
    add(s, &n);
    return pack_align(n.offset + n.stored, 8);
}

static uint64_t scan_run(struct scanner *s, const uint8_t *head, uint64_t offset)
{
    uint64_t count = get_le64(head + 16);
    if (count == 0 || count > PACK_RUN_MAX)
        return 0;
    size_t bytes = (size_t)count * PACK_RUN_ENTRY;
    uint8_t table[PACK_RUN_MAX * PACK_RUN_ENTRY];
    if (!fetch(s, table, bytes, offset + PACK_RECORD_HEAD) ||
        crc32c(0, table, bytes) != get_le32(head + 12))
        return 0;
    uint64_t at = pack_run_pieces(offset, (size_t)count);
    int bad = 0;
    for (size_t i = 0; i < count; i++, at += STORE_PIECE) {
        const uint8_t *row = table + i * PACK_RUN_ENTRY;
        struct entry n = {.flags = ENTRY_PIECE,
                          .pack = s->number,
                          .stored = get_le32(row + 36),
                          .plain = get_le32(row + 36),
                          .crc = get_le32(row + 40),
                          .offset = at};
        memcpy(n.id.b, row, CHUNK_ID_BYTES);
        if (!chunk_id_is_none(&n.id) && n.stored <= STORE_PIECE && whole(s, &n))
            add(s, &n);
        else if (at + n.stored <= s->size) /* else the writer was stopped in the middle */
            bad = 1;
    }
    s->out->damaged += (uint64_t)bad;
    return at;
}

/* The next offset at which a record may begin, behind a damaged stretch; the size when none. Of a
 * block that cannot be read, only the pages that are bad are passed over. */
static uint64_t resync(const struct scanner *s, uint64_t offset)
{
    uint8_t block[64 << 10];
    size_t most = sizeof block;
    while (offset + PACK_RECORD_HEAD <= s->size) {
        uint64_t len = most - offset % PACK_PAGE;
        if (len > s->size - offset)
            len = s->size - offset;
        if (fetch(s, block, (size_t)len, offset)) {
            for (size_t i = 0; i + 4 <= len; i += 8)
                if (get_le32(block + i) == RECORD_MAGIC)
                    return offset + i;
        } else if (most > PACK_PAGE) {
            most = PACK_PAGE;
            continue;
        }
        offset += len;
    }
    return s->size;
}

static uint64_t scan_record(struct scanner *s, uint64_t offset)
{
    uint8_t head[PACK_RECORD_HEAD];
    if (!fetch(s, head, sizeof head, offset) || get_le32(head) != RECORD_MAGIC ||
        get_le32(head + 4) != crc32c(0, head + 8, sizeof head - 8))
        return 0;
    if (head[8] == RECORD_CHUNK)
        return scan_chunk(s, head, offset);
    return head[8] == RECORD_RUN ? scan_run(s, head, offset) : 0;
}

int pack_scan(int fd, uint32_t number, struct pack_scan *ret, struct err *e)
{
    struct stat st;
    uint8_t head[PACK_HEAD];
    if (fstat(fd, &st) < 0)
        return err_errno(e, errno, "pack %u", number);
    *ret = (struct pack_scan){.end = PACK_HEAD};
    if ((uint64_t)st.st_size < PACK_HEAD)
        return 0; /* cut off while it was created */
    struct scanner s = {.fd = fd, .number = number, .size = (uint64_t)st.st_size, .out = ret};
    buf_init(&s.body, PACK_BODY_MAX);
    int r = fetch(&s, head, sizeof head, 0) ? pack_check_head(head, PACK_MAGIC, number, e) : ERR_IO;
    if (r == ERR_UNSUPPORTED)
        return r;
    s.distrust = r < 0;
    ret->damaged += (uint64_t)s.distrust;
    for (uint64_t at = PACK_HEAD; at < s.size;) {
        uint64_t next = scan_record(&s, at);
        if (next) {
            ret->damaged += (uint64_t)(ret->end != at); /* something lies before this one */
            at = ret->end = next;
            continue;
        }
        s.distrust = 1;
        at = resync(&s, at + 8);
    }
    if (ret->unread && !ret->damaged) /* nothing came behind it */
        ret->damaged = 1;
    buf_free(&s.body);
    return 0;
}

/* ---- index files ---- */

void pack_row_put(const struct entry *n, uint8_t row[INDEX_ENTRY])
{
    memset(row, 0, INDEX_ENTRY);
    memcpy(row, n->id.b, CHUNK_ID_BYTES);
    row[33] = n->flags & ENTRY_ON_DISK;
    put_le32(row + 36, n->stored);
    put_le32(row + 40, n->plain);
    put_le32(row + 44, n->crc);
    put_le64(row + 48, n->offset);
}

struct entry pack_row_get(const uint8_t row[INDEX_ENTRY])
{
    struct entry n = {.flags = row[33] & ENTRY_ON_DISK,
                      .stored = get_le32(row + 36),
                      .plain = get_le32(row + 40),
                      .crc = get_le32(row + 44),
                      .offset = get_le64(row + 48)};
    memcpy(n.id.b, row, CHUNK_ID_BYTES);
    return n;
}

int pack_index_write(int dirfd, uint32_t number, const struct pack_scan *scan, struct err *e)
{
    size_t len = PACK_HEAD + scan->n * INDEX_ENTRY;
    autofree uint8_t *file = xcalloc(1, len);
    for (size_t i = 0; i < scan->n; i++)
        pack_row_put(&scan->entries[i], file + PACK_HEAD + i * INDEX_ENTRY);
    pack_file_head(INDEX_MAGIC, number, file);
    put_le64(file + 16, scan->n);
    put_le64(file + 24, scan->end);
    put_le64(file + 32, scan->damaged);
    put_le32(file + 40, crc32c(0, file + PACK_HEAD, len - PACK_HEAD));
    put_le32(file + 4, crc32c(0, file + 8, PACK_HEAD - 8));

    char name[PACK_NAME_MAX], temporary[PACK_NAME_MAX];
    pack_name(number, "idx", name);
    autofd int fd = openat(dirfd, pack_name(number, "idx.tmp", temporary),
                           O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "creating %s", temporary);
    struct slice part = {file, len};
    int r = pack_pwrite(fd, &part, 1, 0, e);
    if (r == 0 && (fdatasync(fd) < 0 || renameat(dirfd, temporary, dirfd, name) < 0))
        r = err_errno(e, errno, "writing %s", name);
    if (r < 0)
        unlinkat(dirfd, temporary, 0);
    return r;
}

static int parse_index(const struct buf *file, uint32_t number, struct pack_scan *ret,
                       struct err *e)
{
    const uint8_t *head = (const uint8_t *)file->data;
    if (file->len < PACK_HEAD)
        return err_set(e, ERR_NOT_FOUND, "index of pack %u: cut off", number);
    int r = pack_check_head(head, INDEX_MAGIC, number, e);
    if (r < 0)
        return r == ERR_UNSUPPORTED ? r : ERR_NOT_FOUND;
    uint64_t n = get_le64(head + 16);
    if (n != (file->len - PACK_HEAD) / INDEX_ENTRY || (file->len - PACK_HEAD) % INDEX_ENTRY ||
        get_le32(head + 12) != number ||
        get_le32(head + 40) != crc32c(0, head + PACK_HEAD, file->len - PACK_HEAD))
        return err_set(e, ERR_NOT_FOUND, "index of pack %u: damaged", number);
    ret->n = (size_t)n;
    ret->end = get_le64(head + 24);
    ret->damaged = get_le64(head + 32);
    ret->entries = xcalloc(ret->n ? ret->n : 1, sizeof *ret->entries);
    for (size_t i = 0; i < ret->n; i++) {
        ret->entries[i] = pack_row_get(head + PACK_HEAD + i * INDEX_ENTRY);
        ret->entries[i].pack = number;
    }
    return 0;
}

int pack_index_read(int dirfd, uint32_t number, struct pack_scan *ret, struct err *e)
{
    char name[PACK_NAME_MAX], *at;
    autofd int fd = openat(dirfd, pack_name(number, "idx", name), O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return err_errno(e, errno, "%s", name);
    struct stat st;
    autobuf struct buf file = BUF_INIT((size_t)1 << 30);
    if (fstat(fd, &st) < 0)
        return err_errno(e, errno, "%s", name);
    if (buf_reserve(&file, (size_t)st.st_size, &at) < 0)
        return err_set(e, ERR_NOT_FOUND, "%s: too large", name);
    int r = pack_pread(fd, at, (size_t)st.st_size, 0, e);
    if (r < 0)
        return ERR_NOT_FOUND;
    file.len = (size_t)st.st_size;
    *ret = (struct pack_scan){0};
    return parse_index(&file, number, ret, e);
}
