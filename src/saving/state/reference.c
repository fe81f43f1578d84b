#include "state/reference.h"

#include <assert.h>
#include <fcntl.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"
#include "state/piece_digest.h"
#include "store/attached.h"

#define HEADER 16 /* offset and length */

_Static_assert(REFERENCE_DIGEST == PIECE_DIGEST_BYTES, "kernels verify the same digests");

static size_t digest_bytes(uint64_t len)
{
    return store_pieces(len) * REFERENCE_DIGEST;
}

bool reference_parse(const struct chunk *c, struct reference *ret)
{
    if (c->nrefs != 1 || c->len <= HEADER)
        return false;
    uint64_t offset = get_le64(c->data), len = get_le64(c->data + 8);
    if (offset > INT64_MAX / 2 || len > REFERENCE_PIECES_MAX * STORE_PIECE ||
        c->len != HEADER + digest_bytes(len))
        return false;
    ret->file = c->refs[0];
    ret->offset = offset;
    ret->len = len;
    memcpy(ret->digests, c->data + HEADER, digest_bytes(len));
    return true;
}

/* ---- writing ---- */

static int put(struct store_batch *b, const struct reference *r, struct chunk_id *ret,
               struct err *e)
{
    uint8_t payload[HEADER + sizeof r->digests];
    assert(r->len > 0 && digest_bytes(r->len) <= sizeof r->digests);
    put_le64(payload, r->offset);
    put_le64(payload + 8, r->len);
    memcpy(payload + HEADER, r->digests, digest_bytes(r->len));
    return store_put(b, &r->file, 1, payload, HEADER + digest_bytes(r->len), ret, e);
}

int reference_put_piece(struct store_batch *b, const struct chunk_id *file, uint64_t offset,
                        struct slice piece, struct chunk_id *ret, struct err *e)
{
    assert(piece.len <= STORE_PIECE);
    struct reference r = {.file = *file, .offset = offset, .len = piece.len};
    piece_digest(piece.data, piece.len, r.digests[0]);
    return put(b, &r, ret, e);
}

int reference_put_part(struct store_batch *b, const struct reference *whole, size_t i,
                       struct chunk_id *ret, struct err *e)
{
    uint64_t at = i * STORE_PIECE;
    assert(at < whole->len);
    struct reference r = {.file = whole->file,
                          .offset = whole->offset + at,
                          .len = MIN(STORE_PIECE, whole->len - at)};
    memcpy(r.digests[0], whole->digests[i], REFERENCE_DIGEST);
    return put(b, &r, ret, e);
}

static bool get_single_piece(struct store *s, const struct chunk_id *id, struct reference *ret)
{
    struct chunk c;
    if (!store_refers(s, id) || store_get(s, id, &c, NULL) < 0)
        return false;
    bool found = reference_parse(&c, ret) && ret->len <= STORE_PIECE;
    chunk_free(&c);
    return found;
}

int reference_merge(struct store_batch *b, const struct chunk_id *ids, size_t n,
                    struct chunk_id *ret, struct err *e)
{
    struct reference all, next;
    if (n > REFERENCE_PIECES_MAX || !get_single_piece(store_of(b), &ids[0], &all))
        return 0;
    for (size_t i = 1; i < n; i++) {
        if (all.len != i * STORE_PIECE || !get_single_piece(store_of(b), &ids[i], &next) ||
            !chunk_id_equal(&next.file, &all.file) || next.offset != all.offset + all.len)
            return 0;
        memcpy(all.digests[i], next.digests[0], REFERENCE_DIGEST);
        all.len += next.len;
    }
    int rc = put(b, &all, ret, e);
    return rc < 0 ? rc : 1;
}

/* ---- reading ---- */

/* The description of the file, with the path of its link in this store. */
static int get_file(struct store *s, const struct reference *r, json_t **ret, struct err *e)
{
    struct chunk c;
    autojson json_t *file = NULL;
    int rc = store_get(s, &r->file, &c, e);
    if (rc < 0)
        return rc;
    rc = json_parse(c.data, c.len, &file, NULL);
    chunk_free(&c);
    if (rc < 0 || !json_is_object(file))
        return err_set(e, ERR_PARSE, "the description of its model file is malformed");
    autofree char *link = attached_path(s, &r->file);
    json_set_str(file, "link", link);
    *ret = STEAL(file);
    return 0;
}

static bool read_verified(const char *path, const struct reference *r, uint64_t from, uint64_t to,
                          char *out)
{
    char piece[STORE_PIECE];
    uint8_t digest[REFERENCE_DIGEST];
    autofd int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    for (uint64_t at = from - from % STORE_PIECE; at < to; at += STORE_PIECE) {
        size_t len = MIN(STORE_PIECE, r->len - at);
        if (pread(fd, piece, len, (off_t)(r->offset + at)) != (ssize_t)len)
            return false;
        piece_digest(piece, len, digest);
        if (memcmp(digest, r->digests[at / STORE_PIECE], sizeof digest) != 0)
            return false;
        uint64_t start = MAX(at, from), end = MIN(at + len, to);
        memcpy(out + (start - from), piece + (start - at), end - start);
    }
    return true;
}

int reference_read(struct store *s, const struct reference *r, uint64_t from, uint64_t to,
                   char *out, struct err *e)
{
    autojson json_t *file = NULL;
    assert(from < to && to <= r->len);
    int rc = get_file(s, r, &file, e);
    if (rc < 0)
        return rc;
    const char *path = json_get_str(file, "path", "");
    if (read_verified(json_get_str(file, "link", ""), r, from, to, out) ||
        read_verified(path, r, from, to, out))
        return 0;
    return err_set(e, ERR_GONE, "the model %s is missing or has changed; download it again to %s",
                   json_get_str(file, "model", ""), path);
}

int reference_describe(struct store *s, const struct reference *r, uint64_t at, json_t *list,
                       struct err *e)
{
    autobuf struct buf digests = BUF_INIT(2 * sizeof r->digests);
    json_t *file = NULL;
    int rc = get_file(s, r, &file, e);
    if (rc < 0)
        return rc;
    IGNORE_RESULT(base64_encode(r->digests, digest_bytes(r->len), &digests)); /* it fits */
    json_array_append_new(list, json_pack("[IIIso]", (json_int_t)at, (json_int_t)r->offset,
                                          (json_int_t)r->len, buf_str(&digests), file));
    return 0;
}
