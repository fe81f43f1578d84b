#include "state/stream.h"

#include <assert.h>
#include <stdbool.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "state/tree.h"
#include "store/piece_writer.h"

#define STEP_BYTES ((size_t)256 << 10) /* received at a time, and hashed while they are cached */

struct state_stream {
    struct store_batch *batch;
    struct matcher *matcher;
    uint8_t header[8];
    size_t header_len;   /* bytes of the next frame's header that have arrived */
    uint64_t frame_left; /* 0 while a header is being read */
    bool has_ended;
    struct piece_writer *writer; /* from the first header to the end */
    size_t received, cut; /* bytes in its window, and those of them that are pieces already */
    struct chunk_id *ids;
    uint32_t *lens;
    size_t pieces, capacity;
    uint64_t bytes;
};

struct state_stream *state_stream_new(struct store_batch *batch)
{
    struct state_stream *s = xcalloc(1, sizeof *s);
    s->batch = batch;
    return s;
}

void state_stream_free(struct state_stream *s)
{
    if (!s)
        return;
    matcher_free(s->matcher);
    piece_writer_free(s->writer);
    free(s->ids);
    free(s->lens);
    free(s);
}

void state_stream_abort(struct state_stream *s)
{
    piece_writer_free(STEAL(s->writer));
}

void state_stream_set_matcher(struct state_stream *s, struct matcher *m)
{
    assert(!s->matcher);
    s->matcher = m;
}

struct matcher *state_stream_matcher(const struct state_stream *s)
{
    return s->matcher;
}

void *state_stream_space(struct state_stream *s, size_t *ret_len)
{
    assert(!s->has_ended && s->received < PIECE_WINDOW_BYTES);
    if (s->frame_left == 0) {
        *ret_len = sizeof s->header - s->header_len;
        return s->header + s->header_len;
    }
    size_t space = MIN(STEP_BYTES, PIECE_WINDOW_BYTES - s->received);
    *ret_len = MIN(s->frame_left, space);
    return piece_writer_window(s->writer) + s->received;
}

static int cut_piece(struct state_stream *s, size_t len, struct err *e)
{
    struct slice piece = {piece_writer_window(s->writer) + s->cut, len};
    if (s->pieces == s->capacity) {
        s->capacity = 2 * s->capacity + 64;
        s->ids = xrealloc(s->ids, s->capacity * sizeof *s->ids);
        s->lens = xrealloc(s->lens, s->capacity * sizeof *s->lens);
    }
    int matched = matcher_put_reference(s->matcher, s->batch, piece, &s->ids[s->pieces], e);
    if (matched < 0)
        return matched;
    if (!matched)
        s->ids[s->pieces] = piece_writer_add(s->writer, piece);
    s->lens[s->pieces++] = (uint32_t)len;
    s->cut += len;
    s->bytes += len;
    return 0;
}

/* A full window or a short piece ends the run. */
static int store_received(struct state_stream *s, struct err *e)
{
    int r = 0;
    while (r == 0 && s->received - s->cut >= STORE_PIECE)
        r = cut_piece(s, STORE_PIECE, e);
    bool ends_in_short_piece = s->frame_left == 0 && s->cut < s->received;
    if (r == 0 && ends_in_short_piece)
        r = cut_piece(s, s->received - s->cut, e);
    if (r < 0 || (s->received < PIECE_WINDOW_BYTES && !ends_in_short_piece))
        return r;
    s->received = s->cut = 0;
    return piece_writer_submit(s->writer, e);
}

static int finish(struct state_stream *s, struct err *e)
{
    int r = piece_writer_submit(s->writer, e);
    if (r == 0)
        r = piece_writer_wait(s->writer, e);
    piece_writer_free(STEAL(s->writer));
    s->has_ended = r == 0;
    return r < 0 ? r : 1;
}

static int start_frame(struct state_stream *s, struct err *e)
{
    assert(s->cut == s->received);
    /* A short piece counts in full, which bounds the table of ids too. */
    uint64_t used = (uint64_t)s->pieces * STORE_PIECE;
    s->header_len = 0;
    s->frame_left = get_le64(s->header);
    if (s->frame_left > STATE_TREE_BYTES_MAX - used)
        return err_set(e, ERR_TOO_LARGE, "the streamed data exceeds the largest possible state");
    int r = s->writer ? 0 : piece_writer_new(s->batch, &s->writer, e);
    if (r < 0 || s->frame_left > 0)
        return r;
    return finish(s, e);
}

int state_stream_advance(struct state_stream *s, size_t len, struct err *e)
{
    if (s->frame_left == 0) {
        assert(len <= sizeof s->header - s->header_len);
        s->header_len += len;
        return s->header_len == sizeof s->header ? start_frame(s, e) : 0;
    }
    assert(len <= s->frame_left && len <= PIECE_WINDOW_BYTES - s->received);
    s->frame_left -= len;
    s->received += len;
    return store_received(s, e);
}

uint64_t state_stream_bytes(const struct state_stream *s)
{
    return s->bytes;
}

const struct chunk_id *state_stream_pieces(const struct state_stream *s, uint64_t first,
                                           uint64_t len)
{
    assert(len > 0);
    if (!s->has_ended)
        return NULL;
    for (uint64_t i = first; len > 0; i++) {
        if (i >= s->pieces || s->lens[i] != (len < STORE_PIECE ? len : STORE_PIECE))
            return NULL;
        len -= s->lens[i];
    }
    return s->ids + first;
}
