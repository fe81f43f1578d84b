#include "history/upload.h"

#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/sys.h"
#include "history/statecodes.h"
#include "store/ceiling.h"

#define OFFER_MAX ((size_t)8 << 20)
#define TURN_MS 100
/* A stream is not sent twice for new data of up to this part of the room, such as the adapter of a
 * model that is stored already. */
#define UNMEASURED_SHARE 4
/* Generous, because a kernel may have to queue for its GPU in mid-stream. */
#define SILENCE_US ((int64_t)600 * 1000000)

struct upload {
    uv_loop_t *loop;
    upload_ended_fn ended;
    void *arg;
    struct store *store;
    uint64_t bytes;
    uint64_t serial; /* 0 unless it is shared */
    bool sends_code;
    bool running, cancelled, was_orphaned; /* the loop's */
    /* While it is running, the rest belongs to the current turn. */
    int fd, offer_fd, area_fd;
    off_t area_offset;
    struct store_batch *batch;
    struct state_stream *stream;
    int64_t received_us; /* when data last arrived */
    int result;          /* 0: more to come; 1: complete; or the code of `error` */
    struct err error;
    bool is_over_budget;
};

static int receive(struct upload *u, struct err *e)
{
    size_t space;
    void *to = state_stream_space(u->stream, &space);
    ssize_t n = recv(u->fd, to, space, MSG_DONTWAIT);
    if (n > 0) {
        int r = state_stream_advance(u->stream, (size_t)n, e);
        u->received_us = sys.mono_us();
        return r;
    }
    if (n == 0)
        return err_set(e, ERR_PROTOCOL, "the kernel abandoned the save");
    if (errno != EAGAIN && errno != EINTR)
        return err_errno(e, errno, "receiving a save");
    if (sys.mono_us() - u->received_us > SILENCE_US)
        return err_set(e, ERR_TIMEOUT, "the kernel stopped sending the save");
    if (poll(&(struct pollfd){.fd = u->fd, .events = POLLIN}, 1, TURN_MS) < 0 && errno != EINTR)
        return err_errno(e, errno, "receiving a save");
    return 0;
}

static bool is_area_intact(const struct upload *u)
{
    uint8_t serial[sizeof u->serial];
    if (pread(u->area_fd, serial, sizeof serial, 0) != sizeof serial)
        return false;
    return get_le64(serial) == u->serial;
}

/* The area is not mapped, because the kernel can change or shorten it at any time. */
static int read_area(struct upload *u, struct err *e)
{
    size_t space;
    void *to = state_stream_space(u->stream, &space);
    ssize_t n = pread(u->area_fd, to, space, u->area_offset);
    if (n < 0)
        return errno == EINTR ? 0 : err_errno(e, errno, "receiving a save");
    if (n == 0 || !is_area_intact(u))
        return err_set(e, ERR_PROTOCOL, "the kernel abandoned the save");
    u->area_offset += n;
    lseek(u->area_fd, u->area_offset, SEEK_SET); /* only shows the progress to a waiting kernel */
    return state_stream_advance(u->stream, (size_t)n, e);
}

static void close_if_open(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

static int read_offer(struct upload *u, struct err *e)
{
    autofd int fd = STEAL_FD(u->offer_fd);
    autobuf struct buf text = BUF_INIT(OFFER_MAX);
    autojson json_t *offer = NULL;
    if (lseek(fd, 0, SEEK_SET) < 0)
        return err_errno(e, errno, "reading the list of model files");
    int rc = fs_read_fd(fd, OFFER_MAX, &text, e);
    if (rc < 0 || (rc = json_parse(text.data, text.len, &offer, e)) < 0)
        return rc;
    state_stream_set_matcher(u->stream, matcher_new(offer));
    return 0;
}

static void send_failure(const struct upload *u)
{
    const char *code = u->is_over_budget ? STATECODE_OVER_BUDGET : "";
    struct iovec parts[] = {{(void *)code, u->sends_code ? strlen(code) + 1 : 0},
                            {(void *)u->error.msg, strlen(u->error.msg)}};
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = COUNTOF(parts)};
    /* The kernel may be gone, and needs no reason then. */
    IGNORE_RESULT(sendmsg(u->fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL));
}

static void take_turn(void *arg)
{
    struct upload *u = arg;
    int64_t end_us = sys.mono_us() + (int64_t)TURN_MS * 1000;
    if (u->offer_fd >= 0)
        u->result = read_offer(u, &u->error);
    while (u->result == 0 && sys.mono_us() < end_us)
        u->result = u->serial ? read_area(u, &u->error) : receive(u, &u->error);
    if (u->result != 0) /* freeing gigabytes would stall the loop */
        close_if_open(&u->area_fd);
    if (u->result >= 0)
        return;
    state_stream_abort(u->stream);
    u->is_over_budget = store_is_over_ceiling(u->batch);
    store_drop(u->batch);
    store_end(STEAL(u->batch));
    send_failure(u);
}

/* A write may be in flight, which the loop must not wait for. */
static void take_last_turn(void *arg)
{
    struct upload *u = arg;
    state_stream_abort(u->stream);
    u->result = err_set(&u->error, ERR_PROTOCOL, "the kernel abandoned the save");
}

static void on_turn_done(void *arg)
{
    struct upload *u = arg;
    if (u->result == 0) {
        loop_work(u->loop, u->cancelled ? take_last_turn : take_turn, on_turn_done, u);
        return;
    }
    u->running = false;
    u->was_orphaned = upload_is_orphaned(u);
    close(STEAL_FD(u->fd));
    if (u->cancelled)
        upload_free(u);
    else
        u->ended(u->arg, u->result < 0 ? &u->error : NULL);
}

struct upload *upload_new(uv_loop_t *loop, struct store *store, int fd, int offer_fd,
                          uint64_t bytes, bool sends_code, upload_ended_fn ended, void *arg)
{
    struct upload *u = xmalloc(sizeof *u);
    *u = (struct upload){.loop = loop,
                         .ended = ended,
                         .arg = arg,
                         .sends_code = sends_code,
                         .store = store,
                         .bytes = bytes,
                         .fd = fd,
                         .offer_fd = offer_fd,
                         .area_fd = -1};
    return u;
}

void upload_start(struct upload *u, bool was_full)
{
    assert(!u->stream);
    u->running = true;
    u->batch = store_begin(u->store);
    u->received_us = sys.mono_us();
    uint64_t room = store_room(u->store);
    if (u->bytes > room)
        store_dry_run_begin(u->batch, was_full ? 0 : room / UNMEASURED_SHARE);
    u->stream = state_stream_new(u->batch);
    loop_work(u->loop, take_turn, on_turn_done, u);
}

void upload_free(struct upload *u)
{
    if (!u)
        return;
    u->cancelled = true;
    if (u->running)
        return;
    close_if_open(&u->fd);
    close_if_open(&u->offer_fd);
    close_if_open(&u->area_fd);
    state_stream_free(u->stream);
    store_end(u->batch);
    free(u);
}

bool upload_has_ended(const struct upload *u)
{
    return !u->running;
}

bool upload_is_over_budget(const struct upload *u)
{
    return u && u->is_over_budget;
}

int upload_take(struct upload *u, struct store_batch **ret_batch,
                const struct state_stream **ret_stream, struct err *e)
{
    assert(!u->running && u->result != 0);
    if (u->result < 0)
        return err_set(e, u->result, "%s", u->error.msg);
    *ret_batch = STEAL(u->batch);
    *ret_stream = u->stream;
    return 0;
}

/* ---- shared streams ---- */

void upload_share(struct upload *u, int area_fd, uint64_t serial)
{
    assert(!u->stream && serial != 0);
    u->area_fd = area_fd;
    u->area_offset = sizeof serial;
    u->serial = serial;
}

bool upload_is_shared(const struct upload *u)
{
    return u && u->serial != 0;
}

int upload_socket(const struct upload *u)
{
    return u->fd;
}

static bool socket_has(const struct upload *u, short event)
{
    return poll(&(struct pollfd){.fd = u->fd, .events = event}, 1, 0) > 0;
}

bool upload_is_decided(const struct upload *u)
{
    return socket_has(u, POLLIN);
}

bool upload_claim(struct upload *u)
{
    char withdrawal;
    assert(u->serial && !u->stream);
    shutdown(u->fd, SHUT_RD);
    return recv(u->fd, &withdrawal, 1, MSG_DONTWAIT) != 1;
}

bool upload_is_orphaned(const struct upload *u)
{
    return u->was_orphaned || socket_has(u, POLLHUP);
}
