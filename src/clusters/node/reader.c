/* Reads single chunks from other nodes, for a thread that may block. It speaks the protocol of
 * chunks.c through a peer's local endpoint, which the loop closes when that peer goes down. */
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "node/node_own.h"
#include "store/fallback.h"
#include "wire/frame.h"

#define TIMEOUT_S 30

struct source {
    struct sockaddr_un address;
    int fd; /* -1 until the first read */
    bool has_failed;
};

struct reader {
    struct store_fallback base;
    size_t count;
    struct source sources[NODE_MAX];
};

struct reply {
    struct chunk chunk;
    bool is_complete;
};

static int on_frame(void *arg, const struct frame *f, struct err *e)
{
    struct reply *r = arg;
    r->is_complete = strcmp(json_get_str(f->head, "op", ""), "got") == 0;
    if (r->is_complete)
        return 0;
    if (r->chunk.memory || f->nparts != 2 || f->parts[0].len % sizeof(struct chunk_id))
        return err_set(e, ERR_PROTOCOL, "a malformed chunk");
    struct slice refs = f->parts[0], data = f->parts[1];
    char *memory = xcalloc(refs.len + data.len + 1, 1);
    r->chunk = (struct chunk){.refs = memcpy(memory, refs.data, refs.len),
                              .nrefs = refs.len / sizeof(struct chunk_id),
                              .data = memcpy(memory + refs.len, data.data, data.len),
                              .len = data.len,
                              .memory = memory};
    return 0;
}

static bool connect_source(struct source *s)
{
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    s->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return s->fd >= 0 &&
           setsockopt(s->fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
           setsockopt(s->fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
           connect(s->fd, (struct sockaddr *)&s->address, sizeof s->address) == 0;
}

/* Returns whether the peer has answered, with or without the chunk. */
static bool exchange(struct source *s, const char *id, struct reply *reply)
{
    autobuf struct buf bytes = BUF_INIT(BUF_DEFAULT_MAX);
    autojson json_t *request = json_pack("{s:s,s:[s]}", "op", "get", "ids", id);
    if ((s->fd < 0 && !connect_source(s)) || frame_encode(&bytes, request, NULL) < 0 ||
        send(s->fd, bytes.data, bytes.len, MSG_NOSIGNAL) != (ssize_t)bytes.len)
        return false;
    buf_clear(&bytes);
    while (!reply->is_complete) {
        char block[16384];
        ssize_t n = TEMP_FAILURE_RETRY(recv(s->fd, block, sizeof block, 0));
        if (n <= 0 || buf_append(&bytes, block, (size_t)n) < 0 ||
            frame_decode(&bytes, on_frame, reply, NULL) < 0)
            return false;
    }
    return true;
}

static int get(struct store_fallback *base, const struct chunk_id *id, struct chunk *ret,
               struct err *e)
{
    struct reader *r = (struct reader *)base;
    char text[CHUNK_ID_TEXT];
    chunk_id_text(id, text);
    for (size_t i = 0; i < r->count; i++) {
        struct source *s = &r->sources[i];
        struct reply reply = {0};
        if (!s->has_failed)
            s->has_failed = !exchange(s, text, &reply);
        if (reply.chunk.memory) {
            *ret = reply.chunk;
            return 0;
        }
    }
    return err_set(e, ERR_NOT_FOUND, "no chunk %s on any node that can be reached", text);
}

static void close_reader(struct store_fallback *base)
{
    struct reader *r = (struct reader *)base;
    for (size_t i = 0; i < r->count; i++)
        if (r->sources[i].fd >= 0)
            close(r->sources[i].fd);
    free(r);
}

struct store_fallback *node_open_reader(const struct node *n)
{
    autofree struct reader *r = xcalloc(1, sizeof *r);
    r->base = (struct store_fallback){get, close_reader};
    list_foreach_entry(const struct peer, p, &n->peers, link) {
        if (!p->up || !p->reads || r->count == NODE_MAX)
            continue;
        autofree char *folder = node_folder(n, p->name);
        struct source *s = &r->sources[r->count++];
        *s = (struct source){.address.sun_family = AF_UNIX, .fd = -1};
        snprintf(s->address.sun_path, sizeof s->address.sun_path, "%s/run/" READ_SOCKET, folder);
    }
    if (!r->count)
        return NULL;
    return &STEAL(r)->base;
}
