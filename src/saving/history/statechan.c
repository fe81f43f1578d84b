/* The socket and its packets, which become jobs. statechan_conn.h lists the other parts. */
#include "history/statechan.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/io/fdpass.h"
#include "base/io/loop.h"
#include "base/list.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/budget_watch.h"
#include "history/stateask.h"
#include "history/statechan_conn.h"
#include "history/statechan_own.h"
#include "store/remote.h"

#define PENDING_MAX 16 /* saves of one kernel; more stay in the socket */
#define SEND_BUFFER (1 << 20)
#define MIRROR_POLL_MS 1000
#define FILES_MAX (STATE_FILES_MAX + 2) /* that go with a packet; Linux takes 253 */

static void close_poll(uv_handle_t *h)
{
    free(h);
}

static uv_poll_t *poll_start(uv_loop_t *loop, int fd, uv_poll_cb cb, void *arg)
{
    uv_poll_t *p = xcalloc(1, sizeof *p);
    p->data = arg;
    uv_poll_init(loop, p, fd);
    uv_poll_start(p, UV_READABLE, cb);
    return p;
}

void statechan_free_conn(struct conn *c)
{
    statechan_write_witnesses(c);
    statechan_drop_witnesses(c);
    list_remove(&c->link);
    head_release(c->head);
    tree_cache_clear(&c->cache);
    free(c->kernel);
    free(c->process);
    free(c->failure);
    json_decref(c->run);
    json_decref(c->mirror);
    free(c);
}

/* What was received is still done: a kernel may have ended right after it sent its last save. */
static void conn_close(struct conn *c)
{
    statechan_settle_parked(c);
    if (c->fd >= 0) {
        uv_close((uv_handle_t *)c->poll, close_poll);
        close(c->fd);
        c->fd = -1;
        c->poll = NULL;
    }
    upload_free(STEAL(c->upload));
    if (list_empty(&c->jobs) && !c->sc->ending)
        statechan_free_conn(c);
}

/* ---- sending ---- */

void statechan_send_files(struct conn *c, json_t *m, const int *fds, size_t nfds)
{
    autofree char *text = json_text(m);
    json_decref(m);
    if (c->fd < 0 || fdpass_send(c->fd, (struct slice){text, strlen(text)}, fds, nfds, NULL) == 0)
        return;
    log_warn("kernel does not read its state channel", "kernel", c->kernel, "reason",
             strerror(errno), NULL);
    shutdown(c->fd, SHUT_RDWR); /* shows up in its poll */
}

void statechan_send(struct conn *c, json_t *message)
{
    statechan_send_files(c, message, NULL, 0);
}

void statechan_send_state(struct conn *c, json_t *m, int text, const struct stateask_image *image)
{
    int fds[FILES_MAX] = {text};
    size_t n = 1;
    if (image->fd >= 0) {
        fds[n++] = image->fd;
        memcpy(fds + n, image->files.fds, image->files.n * sizeof *fds);
        n += image->files.n;
    }
    statechan_send_files(c, m, fds, text < 0 ? 0 : n);
}

/* ---- receiving ---- */

static void drain(struct conn *c);

/* Another process runs the kernel now. What the former one sent last may be unread yet; its end
 * need not show, where a child of it holds the socket open. */
static void supersede(struct conn *by)
{
    list_foreach_entry(struct conn, c, &by->sc->conns, link) {
        if (c == by || c->fd < 0 || !statechan_is_same_kernel(c, by))
            continue;
        drain(c);
    }
}

static int on_hello(struct conn *c, const json_t *m)
{
    const char *kernel = json_get_str(m, "kernel", ""), *process = json_get_str(m, "process", "");
    if (c->kernel || !*kernel || strlen(kernel) > 64 || !*process || strlen(process) > 64)
        return -1;
    c->kernel = xstrdup(kernel);
    c->process = xstrdup(process);
    c->restore = json_get_bool(m, "restore", 0);
    c->resume = json_get_bool(m, "resume", 0);
    c->defer = json_get_bool(m, "defer", 0) && !c->sc->conf.always_resume;
    c->is_guest = json_get_bool(m, "guest", 0);
    c->takes_fallback = json_get_bool(m, "fallback", 0);
    statechan_check_pairing(c->sc);
    int64_t at = json_get_int(m, "head", 0);
    c->at = at > 0 ? (uint64_t)at : 0;
    supersede(c);
    statechan_push_job(c, statejob_new(c->sc->conf.store, c, STATEJOB_HELLO));
    return 0;
}

static void on_upload_ended(void *arg, const struct err *failed)
{
    struct conn *c = arg;
    if (failed && failed->code == ERR_FULL && c->upload && !upload_is_over_budget(c->upload)) {
        c->was_full = true;
        budget_watch_note_full(c->sc->budget);
    }
    if (failed) /* also tells a kernel that gave up waiting that the daemon is back */
        statechan_send(c, json_pack("{s:s,s:s}", "op", "stream_failed", "reason", failed->msg));
    statechan_next_job(c);
}

/* Unless it is shared, it starts at once, beside earlier jobs: the kernel may be blocked on it. */
static int on_stream(struct conn *c, const json_t *m, int *fds, size_t nfds)
{
    uint64_t serial = (uint64_t)json_get_int(m, "shared", 0);
    size_t required = serial ? 2 : 1;
    if (!c->kernel || nfds < required)
        return -1;
    if (serial && fcntl(fds[1], F_GET_SEALS) < 0) /* only a memory file never blocks a read */
        return -1;
    if (!serial || !json_get_bool(m, "replaces", 0))
        statechan_settle_parked(c);
    upload_free(c->upload);
    c->upload = upload_new(c->sc->conf.loop, c->sc->conf.store, STEAL_FD(fds[0]),
                           STEAL_FD(fds[required]), (uint64_t)json_get_int(m, "bytes", 0),
                           json_get_bool(m, "codes", 0), on_upload_ended, c);
    if (serial) {
        upload_share(c->upload, STEAL_FD(fds[1]), serial);
        return 0;
    }
    budget_watch_measure(c->sc->budget);
    budget_watch_note_stream(c->sc->budget);
    upload_start(c->upload, c->was_full);
    return 0;
}

static int on_save(struct conn *c, json_t *m, int *fds, size_t nfds)
{
    int64_t seq = json_get_int(m, "seq", 0);
    if (!c->kernel || seq <= 0 || nfds != 2)
        return -1;
    struct statejob *j = statejob_new(c->sc->conf.store, c, STATEJOB_SAVE);
    budget_watch_measure(c->sc->budget);
    j->seq = (uint64_t)seq;
    j->base = json_get_int(m, "base", -1);
    j->covered = json_get_bool(m, "covered", 0);
    j->question = json_incref(m);
    j->due_us = c->deferred_us ? c->deferred_us : sys.mono_us();
    j->record_fd = fds[0];
    j->image_fd = fds[1];
    fds[0] = fds[1] = -1;
    if (json_get_bool(m, "streamed", 0))
        j->upload = STEAL(c->upload);
    upload_free(STEAL(c->upload)); /* of a save that was abandoned */
    if (json_get_bool(m, "replaces", 0)) {
        statechan_offer_successor(c, j);
        return 0;
    }
    statechan_settle_parked(c);
    if (upload_is_shared(j->upload))
        statechan_park(c, j);
    else
        statechan_push_job(c, j);
    return 0;
}

static int on_probe(struct conn *c, int *fds, size_t nfds)
{
    if (!c->kernel || nfds != 1)
        return -1;
    struct statejob *j = statejob_new(c->sc->conf.store, c, STATEJOB_PROBE);
    j->record_fd = STEAL_FD(fds[0]);
    statechan_push_job(c, j);
    return 0;
}

/* {op: ask, id, what, ...}, {op: at, version}, {op: covered, seq}: in order with saves. */
static int on_request(struct conn *c, json_t *m, enum statejob_kind kind, const char *number)
{
    int64_t n = json_get_int(m, number, -1);
    if (!c->kernel || n < 0)
        return -1;
    struct statejob *j = statejob_new(c->sc->conf.store, c, kind);
    j->seq = (uint64_t)n;
    j->question = json_incref(m);
    upload_free(STEAL(c->upload)); /* an abandoned one must not delay erasing a variable */
    if (kind == STATEJOB_ASK)
        statechan_settle_decided(c);
    else
        statechan_settle_parked(c);
    statechan_push_job(c, j);
    return 0;
}

static int on_packet(struct conn *c, const char *text, size_t len, int *fds, size_t nfds)
{
    autojson json_t *m = NULL;
    if (json_parse(text, len, &m, NULL) < 0)
        return -1;
    const char *op = json_get_str(m, "op", "");
    if (!strcmp(op, "hello"))
        return on_hello(c, m);
    if (!strcmp(op, "space")) {
        c->wants_space = true;
        budget_watch_check(c->sc->budget, (uint64_t)json_get_int(m, "bytes", 0),
                           json_get_bool(m, "warned", 0), c->has_lost_savepoint);
        return 0;
    }
    if (!strcmp(op, "warned")) {
        budget_watch_count_warned_cell(c->sc->budget, json_get_str(m, "text", ""));
        return 0;
    }
    if (!strcmp(op, "save"))
        return on_save(c, m, fds, nfds);
    if (!strcmp(op, "stream"))
        return on_stream(c, m, fds, nfds);
    if (!strcmp(op, "probe"))
        return on_probe(c, fds, nfds);
    if (!strcmp(op, "witness"))
        return statechan_take_witness(c, m);
    if (!strcmp(op, "ask"))
        return on_request(c, m, STATEJOB_ASK, "id");
    if (!strcmp(op, "at"))
        return on_request(c, m, STATEJOB_MOVE, "version");
    if (!strcmp(op, "covered"))
        return on_request(c, m, STATEJOB_COVERED, "seq");
    if (!strcmp(op, "deferred")) {
        c->deferred_us = json_get_bool(m, "active", 0) ? sys.mono_us() : 0;
        c->flushing = 0;
        return 0;
    }
    return -1;
}

/* 1 a packet was handled, 0 there is none, -1 the connection is to be closed. */
static int receive(struct conn *c)
{
    struct fdpass_receipt receipt;
    int fds[] = {-1, -1, -1};
    ssize_t n =
        fdpass_receive(c->fd, c->sc->packet, STATECHAN_PACKET_MAX, fds, COUNTOF(fds), &receipt);
    /* The peer exited with our answers unread. Linux reports that once, before the packets that
     * remain. gVisor reports it on every call, in place of the end of the stream. */
    if (n < 0 && errno == ECONNRESET)
        n = fdpass_receive(c->fd, c->sc->packet, STATECHAN_PACKET_MAX, fds, COUNTOF(fds), &receipt);
    if (n < 0)
        return errno == EAGAIN || errno == EINTR ? 0 : -1;
    int rc = n == 0 || receipt.truncated
                 ? -1
                 : on_packet(c, c->sc->packet, (size_t)n, fds, receipt.fd_count);
    if (rc < 0 && n > 0)
        log_warn("malformed message on the state channel", "kernel", c->kernel, NULL);
    for (size_t i = 0; i < COUNTOF(fds); i++)
        if (fds[i] >= 0)
            close(fds[i]);
    return rc < 0 ? -1 : 1;
}

/* Everything that has arrived; the connection may be gone afterwards. */
static void drain(struct conn *c)
{
    while (receive(c) > 0)
        continue;
    conn_close(c);
}

static void on_readable(uv_poll_t *p, int status, int events)
{
    struct conn *c = p->data;
    int rc = 1;
    (void)events;
    if (status < 0) { /* the peer has ended without reading all answers */
        drain(c);
        return;
    }
    while (rc > 0 && c->njobs < PENDING_MAX)
        rc = receive(c);
    if (rc < 0)
        conn_close(c);
}

void statechan_update_polling(struct conn *c)
{
    if (c->fd < 0)
        return;
    if (c->njobs < PENDING_MAX)
        uv_poll_start(c->poll, UV_READABLE, on_readable);
    else
        uv_poll_stop(c->poll);
}

/* ---- the socket ---- */

static int is_ours(int fd)
{
    struct ucred peer;
    socklen_t len = sizeof peer;
    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &len) == 0 && peer.uid == geteuid();
}

static void on_connection(uv_poll_t *p, int status, int events)
{
    struct statechan *sc = p->data;
    (void)status, (void)events;
    int fd = accept4(sc->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0)
        return;
    if (!is_ours(fd)) {
        log_warn("another user's process on the state channel", NULL);
        close(fd);
        return;
    }
    int size = SEND_BUFFER;
    IGNORE_RESULT(setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &size, sizeof size)); /* best effort */
    struct conn *c = xcalloc(1, sizeof *c);
    c->sc = sc;
    c->fd = fd;
    list_init(&c->jobs);
    list_append(&sc->conns, &c->link);
    c->poll = poll_start(sc->conf.loop, fd, on_readable, c);
}

/* Paths of sockets are short; the folder is reached through a descriptor. */
static int listen_at(const char *data, struct err *e)
{
    autofree char *run = xasprintf("%s/run", data);
    autofd int dir = open(run, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0)
        return err_errno(e, errno, "%s", run);
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    snprintf(a.sun_path, sizeof a.sun_path, "/proc/self/fd/%d/state.sock", dir);
    autofd int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return err_errno(e, errno, "state channel");
    unlinkat(dir, "state.sock", 0); /* of a daemon that was killed: we hold the folder's lock */
    if (bind(fd, (struct sockaddr *)&a, sizeof a) < 0 || listen(fd, 1024) < 0 ||
        fchmodat(dir, "state.sock", 0600, 0) < 0)
        return err_errno(e, errno, "state channel: %s/state.sock", run);
    return STEAL_FD(fd);
}

int statechan_new(const struct statechan_conf *conf, struct statechan **ret, struct err *e)
{
    int fd = listen_at(conf->data, e);
    if (fd < 0)
        return fd;
    struct statechan *sc = xcalloc(1, sizeof *sc);
    sc->conf = *conf;
    sc->fd = fd;
    sc->marks.loop = conf->loop;
    sc->packet = xmalloc(STATECHAN_PACKET_MAX);
    list_init(&sc->conns);
    sc->poll = poll_start(conf->loop, fd, on_connection, sc);
    if (remote_of(conf->store))
        sc->mirror_poll = loop_timer_start(conf->loop, MIRROR_POLL_MS, MIRROR_POLL_MS,
                                           statechan_report_mirror, sc);
    if (conf->space_budget)
        sc->budget = budget_watch_start(&(struct budget_watch_conf){
            conf->loop, conf->store, conf->lineages, conf->data, conf->limit,
            space_setting(conf->space_budget), statechan_notify, statechan_report_room, sc});
    sc->needs_pairing = true;
    statechan_check_pairing(sc);
    *ret = sc;
    return 0;
}

int statechan_listen_again(struct statechan *sc, struct err *e)
{
    int fd = listen_at(sc->conf.data, e);
    if (fd < 0)
        return fd;
    uv_close((uv_handle_t *)sc->poll, close_poll);
    close(sc->fd);
    sc->fd = fd;
    sc->poll = poll_start(sc->conf.loop, fd, on_connection, sc);
    return 0;
}

void statechan_free(struct statechan *sc)
{
    if (!sc)
        return;
    autofree char *path = xasprintf("%s/run/state.sock", sc->conf.data);
    unlink(path);
    loop_timer_stop(sc->mirror_poll);
    uv_close((uv_handle_t *)sc->poll, close_poll);
    close(sc->fd);
    list_foreach_entry(struct conn, c, &sc->conns, link) {
        if (c->fd >= 0 && c->kernel)
            drain(c); /* its last save may be unread, if its end was noticed first */
        else
            conn_close(c);
    }
    while (!list_empty(&sc->conns) || sc->checks > 0)
        uv_run(sc->conf.loop, UV_RUN_ONCE);
    loop_timer_stop(sc->space_poll);
    budget_watch_stop(STEAL(sc->budget));
    loop_drain(sc->conf.loop); /* cancelled uploads still use the store */
    free(sc->packet);
    free(sc);
}
