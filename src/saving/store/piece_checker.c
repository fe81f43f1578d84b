#include "store/piece_checker.h"

#include <fcntl.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "store/store_int.h"

struct piece_checker {
    struct store *store;
    int fd; /* of `pack`, or -1 */
    uint32_t pack;
    struct chunk_id confirmed; /* the last one */
    uint8_t bytes[STORE_PIECE];
};

struct piece_checker *piece_checker_new(struct store *s)
{
    struct piece_checker *c = xcalloc(1, sizeof *c);
    c->store = s;
    c->fd = -1;
    return c;
}

void piece_checker_free(struct piece_checker *c)
{
    if (c->fd >= 0)
        close(c->fd);
    free(c);
}

static bool open_pack(struct piece_checker *c, uint32_t pack)
{
    if (c->fd >= 0 && c->pack == pack)
        return true;
    if (c->fd >= 0)
        close(STEAL_FD(c->fd));
    c->pack = pack;
    if (packs_open(c->store, pack, &c->fd, NULL) < 0)
        return false;
    IGNORE_RESULT(posix_fadvise(c->fd, 0, 0, POSIX_FADV_SEQUENTIAL)); /* only a hint */
    return true;
}

bool piece_checker_confirms(struct piece_checker *c, const struct chunk_id *id, uint64_t len)
{
    struct entry n;
    if (len > STORE_PIECE || !remote_find_local(c->store, id, &n) || n.stored != len ||
        (n.flags & (ENTRY_PIECE | ENTRY_ZSTD)) != ENTRY_PIECE)
        return false;
    if (chunk_id_equal(id, &c->confirmed))
        return true;
    if (!open_pack(c, n.pack) || pack_pread(c->fd, c->bytes, len, n.offset, NULL) < 0)
        return false;
    if (crc32c(0, c->bytes, len) != n.crc)
        return false;
    c->confirmed = *id;
    return true;
}
