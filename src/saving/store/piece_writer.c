#include "store/piece_writer.h"

#include <assert.h>
#include <errno.h>
#include <sys/mman.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "store/store_int.h"

#define WINDOW_PIECES (PIECE_WINDOW_BYTES / STORE_PIECE)
#define MEMORY_BYTES (2 * PIECE_WINDOW_BYTES)

_Static_assert(WINDOW_PIECES <= PACK_RUN_MAX, "a window is one run");

struct window {
    char *data;
    size_t count;
    struct entry entries[WINDOW_PIECES];
    struct slice pieces[WINDOW_PIECES];
};

struct piece_writer {
    struct store_batch *batch;
    bool is_local; /* over a network, each direct write would wait for the server */
    struct window windows[2], *filling;
    bool has_thread;
    pthread_t thread;
    /* The rest belongs to the thread until it is joined. */
    struct window *writing;
    int result;
    struct err error;
};

int piece_writer_new(struct store_batch *batch, struct piece_writer **ret, struct err *e)
{
    char *memory =
        mmap(NULL, MEMORY_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (memory == MAP_FAILED)
        return err_errno(e, errno, "receiving a save");
    IGNORE_RESULT(madvise(memory, MEMORY_BYTES, MADV_HUGEPAGE)); /* only a hint */
    struct piece_writer *w = xcalloc(1, sizeof *w);
    w->batch = batch;
    w->is_local = fs_is_local(batch->store->path);
    w->windows[0].data = memory;
    w->windows[1].data = memory + PIECE_WINDOW_BYTES;
    w->filling = &w->windows[0];
    w->writing = &w->windows[1];
    *ret = w;
    return 0;
}

void piece_writer_free(struct piece_writer *w)
{
    if (!w)
        return;
    IGNORE_RESULT(piece_writer_wait(w, NULL)); /* a caller that needs the pieces has waited */
    munmap(w->windows[0].data, MEMORY_BYTES);
    free(w);
}

char *piece_writer_window(const struct piece_writer *w)
{
    return w->filling->data;
}

struct chunk_id piece_writer_add(struct piece_writer *w, struct slice piece)
{
    struct window *to = w->filling;
    assert(to->count < WINDOW_PIECES && piece.len > 0 && piece.len <= STORE_PIECE);
    assert(to->count == 0 || to->pieces[to->count - 1].len == STORE_PIECE);
    to->pieces[to->count] = piece;
    to->entries[to->count] = piece_entry(&piece);
    return to->entries[to->count++].id;
}

static void *write_window(void *arg)
{
    struct piece_writer *w = arg;
    struct window *from = w->writing;
    w->result = put_run(w->batch, from->entries, from->pieces, from->count, w->is_local, &w->error);
    from->count = 0;
    return NULL;
}

int piece_writer_submit(struct piece_writer *w, struct err *e)
{
    int rc = piece_writer_wait(w, e);
    struct window *full = w->filling;
    if (rc < 0 || full->count == 0)
        return rc;
    w->filling = w->writing;
    w->writing = full;
    w->has_thread = pthread_create(&w->thread, NULL, write_window, w) == 0;
    if (!w->has_thread)
        write_window(w);
    return 0;
}

int piece_writer_wait(struct piece_writer *w, struct err *e)
{
    if (w->has_thread)
        pthread_join(w->thread, NULL);
    w->has_thread = false;
    return w->result < 0 ? err_set(e, w->result, "%s", w->error.msg) : 0;
}
