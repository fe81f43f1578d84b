#include "shim/shim.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/file.h>
#include <sys/un.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "footprint/sampler.h"
#include "lease/residency.h"
#include "proc/kproc.h"
#include "shim/kenv.h"
#include "shim/kfiles.h"
#include "shim/shim_own.h"

#define TICK_MS 10000
#define SOFT_MS 20         /* busy, idle and times are told at most this often per kernel */
#define ROOM_MS 100        /* what is free for cells is told at most this often */
#define FOLLOW_MS 5        /* so long the start of a cell and its reply may wait for what follows */
#define FIRST_CLIENT_S 10  /* whoever started us has so long to say hello */
#define IDLE_MS 300        /* without kernels and clients */
#define AWAIT_MS 1000      /* for the zygotes that are killed last */
#define END_MARGIN_MS 1000 /* after the kernels' time, the remaining ones are killed */

/* ---- kernels ---- */

static struct kernel_link *link_of(struct list *it)
{
    return container_of(it, struct kernel_link, link);
}

static struct kernel *kernel_of(struct list *it)
{
    return (struct kernel *)(void *)link_of(it);
}

struct kernel *shim_find(struct shim *s, const char *id)
{
    list_foreach(it,
                 &s->kernels) if (strcmp(kernel_id(kernel_of(it)), id) == 0) return kernel_of(it);
    return NULL;
}

void shim_add(struct shim *s, struct kernel *k)
{
    struct kernel_link *l = (struct kernel_link *)(void *)k;
    list_append(&s->kernels, &l->link);
    shim_check_idle(s);
}

static void shim_broadcast(struct shim *s, const json_t *head)
{
    list_foreach_entry(struct client, c, &s->clients, link) {
        if (c->hello)
            client_send(c, head);
    }
}

static void raise_to(int *level, int urgent)
{
    int want = urgent ? 2 : 1;
    if (want > *level)
        *level = want;
}

static void on_grown(void *arg, struct kernel *k, int urgent)
{
    ((struct shim *)arg)->messages++;
    raise_to(&((struct kernel_link *)(void *)k)->grown, urgent);
}

static void on_changed(void *arg, struct kernel *k, int urgent)
{
    supervisor_kernel_changed(((struct shim *)arg)->supervisor);
    raise_to(&((struct kernel_link *)(void *)k)->changed, urgent);
}

static int tell(struct shim *s, struct kernel_link *l);

static void on_gone(void *arg, struct kernel *k)
{
    struct shim *s = arg;
    struct kernel_link *l = (struct kernel_link *)(void *)k;
    list_remove(&l->link);
    supervisor_kernel_changed(s->supervisor);
    /* Clients must learn the cause, and of the replies to the cells that were cut off. A report of
     * a migrated kernel would claim it for this node. */
    if (!kernel_left(k)) {
        if (l->grown)
            l->grown = 2;
        if (l->changed)
            l->changed = 2;
        tell(s, l);
    }
    autojson json_t *head =
        json_pack("{s:s, s:s, s:b}", "op", "gone", "k", kernel_id(k), "left", kernel_left(k));
    shim_broadcast(s, head);
    shim_check_idle(s);
}

/* ---- telling clients ---- */

static void on_soft(uv_timer_t *t)
{
    (void)t; /* the round of the loop that ends now does the rest */
}

static void on_late(uv_timer_t *t)
{
    struct shim *s = t->data;
    list_foreach(it, &s->kernels) if (link_of(it)->grown) link_of(it)->grown = 2;
}

static void tell_grown(struct shim *s, struct kernel_link *l)
{
    const struct kernel *k = (const struct kernel *)(void *)l;
    autojson json_t *head = json_pack("{s:s, s:s, s:I}", "op", "grown", "k", kernel_id(k), "head",
                                      (json_int_t)kernel_head(k));
    l->grown = 0;
    shim_broadcast(s, head);
}

/* What is held back for a timer. */
enum { HELD_GROWTH = 1, HELD_MODEL = 2 };

static int tell(struct shim *s, struct kernel_link *l)
{
    struct kernel *k = (struct kernel *)(void *)l;
    if (l->grown == 1 && l->changed < 2)
        return HELD_GROWTH; /* the same cell ends soon, as a rule */
    if (l->grown)           /* before the model, which does not run ahead of it */
        tell_grown(s, l);
    if (!l->changed)
        return 0;
    int64_t now = sys.mono_us();
    if (l->changed == 1 && now - l->told_us < SOFT_MS * 1000)
        return HELD_MODEL;
    autojson json_t *model = kernel_model(k);
    autojson json_t *head = json_pack("{s:s, s:O}", "op", "changed", "kernel", model);
    l->changed = 0;
    l->told_us = now;
    if (head)
        shim_broadcast(s, head);
    return 0;
}

static int tell_room(struct client *c)
{
    struct lend *l = c->shim->host.lend;
    int64_t now = sys.mono_us();
    if (!c->room || c->room_known == lend_changes(l))
        return 0;
    if (now - c->room_us < ROOM_MS * 1000)
        return HELD_MODEL;
    autojson json_t *head = lend_room(l);
    json_set_str(head, "op", "room");
    json_object_set_new(head, "gpu_models", residency_models(l));
    c->room_known = lend_changes(l);
    c->room_us = now;
    client_send(c, head);
    return 0;
}

static void run_while(int wanted, uv_timer_t *t, uint64_t ms, uv_timer_cb cb)
{
    if (!wanted)
        uv_timer_stop(t);
    else if (!uv_is_active((uv_handle_t *)t))
        uv_timer_start(t, cb, ms, 0);
}

static void on_flush(uv_prepare_t *p)
{
    struct shim *s = p->data;
    int held = 0;
    if (s->supervisor)
        supervisor_poll_leases(s->supervisor);
    list_foreach(it, &s->kernels) held |= tell(s, link_of(it));
    list_foreach(it, &s->clients) held |= tell_room(container_of(it, struct client, link));
    run_while(held & HELD_GROWTH, &s->late, FOLLOW_MS, on_late);
    run_while(held & HELD_MODEL, &s->soft, SOFT_MS, on_soft);
    list_foreach(it, &s->clients) client_flush(container_of(it, struct client, link));
}

/* ---- grace and end ---- */

static size_t living(struct shim *s)
{
    size_t n = 0;
    list_foreach(it, &s->kernels) n += kernel_state(kernel_of(it)) != KSTATE_DEAD;
    return n;
}

static void on_grace(void *arg)
{
    struct shim *s = arg;
    s->grace = loop_timer_stop(s->grace);
    if ((s->idle && s->nclients > 0) || standby_is_active(s->standby)) { /* a hello will follow */
        s->grace = loop_timer_start(&s->loop, IDLE_MS, 0, on_grace, s);
        return;
    }
    if (!s->idle)
        log_info("grace period expired; stopping kernels", NULL);
    shim_end(s, 0, 1);
}

static void stop_loop(struct shim *s)
{
    list_foreach(it, &s->clients) client_flush(container_of(it, struct client, link));
    s->ended = 1;
    uv_stop(&s->loop);
}

void shim_check_idle(struct shim *s)
{
    if (s->ending) {
        if (list_empty(&s->kernels) && !s->ended)
            stop_loop(s);
        return;
    }
    if (s->nhello > 0) {
        s->grace = loop_timer_stop(s->grace);
        return;
    }
    int idle = s->served && !living(s);
    if (s->grace && idle == s->idle)
        return;
    loop_timer_stop(s->grace);
    s->idle = idle;
    uint64_t ms = idle ? IDLE_MS : (uint64_t)(s->served ? s->grace_s : FIRST_CLIENT_S) * 1000;
    s->grace = loop_timer_start(&s->loop, ms, 0, on_grace, s);
}

static int end_ms(void)
{
    return stop_kernels_ms(stop_deadline_left_ms()) + END_MARGIN_MS;
}

static void on_end_late(void *arg)
{
    struct shim *s = arg;
    s->end = loop_timer_stop(s->end);
    list_foreach(it, &s->kernels) kernel_stop(kernel_of(it), 1, 0, STOP_SERVER);
}

void shim_end(struct shim *s, int now, int keep)
{
    if (!s->ending) {
        s->ending = 1;
        log_info("ending", NULL);
        IGNORE_RESULT(unlink(s->socket_path)); /* a client that comes now starts another shim */
        s->end = loop_timer_start(&s->loop, (uint64_t)end_ms(), 0, on_end_late, s);
    }
    list_foreach(it, &s->kernels) kernel_stop(kernel_of(it), now, keep, STOP_SERVER);
    shim_check_idle(s);
}

/* Slurm and systemd may tell all processes of a node to end at once. Then the daemon has heard it,
 * too, and lets kernels go to other nodes first. */
static void on_term(uv_signal_t *h, int signum)
{
    struct shim *s = h->data;
    list_foreach(it, &s->clients)
    {
        if (signum == SIGTERM && container_of(it, struct client, link)->daemon && !s->ending)
            return;
    }
    /* The second signal does not wait. The first may come just after the daemon's request. */
    shim_end(s, s->signals++ > 0, 1);
}

static void reclaim_folder(struct shim *s);

static void on_tick(void *arg)
{
    struct shim *s = arg;
    list_foreach(it, &s->kernels) kernel_tick(kernel_of(it));
    reclaim_folder(s);
}

/* ---- start ---- */

static int make_folders(const char *data, struct err *e)
{
    static const char *const subs[] = {"run/k", "kernels"};
    int rc = 0;
    for (size_t i = 0; i < COUNTOF(subs) && rc == 0; i++) {
        autofree char *path = xasprintf("%s/%s", data, subs[i]);
        rc = fs_mkdirs(path, 0700, e);
    }
    return rc;
}

static int take_lock(struct shim *s, struct err *e)
{
    autofree char *path = xasprintf("%s/run/shim.lock", s->conf->runtime);
    autofd int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    int64_t until = sys.mono_us() + (int64_t)end_ms() * 1000;
    while (flock(fd, LOCK_EX | LOCK_NB) < 0) {
        /* One that is ending has removed its socket, and has kernels to wait for. */
        if (access(s->socket_path, F_OK) == 0 || sys.mono_us() > until)
            return err_set(e, ERR_CONFLICT, "%s: another reitos-shim serves this folder",
                           s->conf->runtime);
        poll(NULL, 0, 20);
    }
    char text[16];
    int n = snprintf(text, sizeof text, "%d\n", getpid());
    if (ftruncate(fd, 0) < 0 || pwrite(fd, text, (size_t)n, 0) != n)
        return err_errno(e, errno, "%s", path);
    s->lock = STEAL_FD(fd);
    return 0;
}

/* Removes the sockets of a shim that ended without doing so. */
static void clean_run(const char *data)
{
    autofree char *path = xasprintf("%s/run/k", data);
    DIR *d = opendir(path);
    if (!d)
        return;
    for (struct dirent *de; (de = readdir(d));)
        if (de->d_name[0] != '.')
            IGNORE_RESULT(unlinkat(dirfd(d), de->d_name, 0)); /* else it stays */
    closedir(d);
}

static void recover_one(struct shim *s, const char *id)
{
    struct kernel *k;
    struct err e = {0};
    if (kernel_recover(&s->host, id, &k, &e) == 0) {
        log_info("output of an earlier kernel is kept", "kernel", id, NULL);
        shim_add(s, k);
        return;
    }
    if (e.code != ERR_GONE)
        log_warn("folder of an earlier kernel removed", "kernel", id, "reason", e.msg, NULL);
    autofree char *dir = xasprintf("%s/kernels/%s", s->conf->runtime, id);
    kfiles_remove_tree(dir);
}

static void recover(struct shim *s)
{
    autofree char *path = xasprintf("%s/kernels", s->conf->runtime);
    DIR *d = opendir(path);
    if (!d)
        return;
    for (struct dirent *de; (de = readdir(d));)
        if (de->d_name[0] != '.')
            recover_one(s, de->d_name);
    closedir(d);
}

static void on_connection(uv_stream_t *st, int status)
{
    if (status == 0)
        client_accept(st->data);
}

static int listen_at(struct shim *s, struct err *e)
{
    if (strlen(s->socket_path) >= sizeof((struct sockaddr_un *)NULL)->sun_path)
        return err_set(e, ERR_INVALID, "%s: path too long for a socket; use a shorter data folder",
                       s->socket_path);
    IGNORE_RESULT(unlink(s->socket_path)); /* of a dead shim: we hold the lock */
    uv_pipe_init(&s->loop, &s->listener, 0);
    s->listener.data = s;
    int rc = uv_pipe_bind(&s->listener, s->socket_path);
    if (rc == 0)
        rc = uv_listen((uv_stream_t *)&s->listener, 128, on_connection);
    return rc < 0 ? err_set(e, ERR_IO, "%s: %s", s->socket_path, uv_strerror(rc)) : 0;
}

static void on_listener_closed(uv_handle_t *h)
{
    struct shim *s = h->data;
    struct err e = {0};
    if (!s->ending && listen_at(s, &e) < 0)
        log_error("new clients cannot connect", "reason", e.msg, NULL);
}

/* After the data folder was deleted, and a daemon or a kernel has created it again. */
static void reclaim_folder(struct shim *s)
{
    struct stat st;
    if (s->ending || fstat(s->lock, &st) < 0 || st.st_nlink > 0)
        return;
    autofree char *path = xasprintf("%s/run/shim.lock", s->conf->runtime);
    autofd int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || flock(fd, LOCK_EX | LOCK_NB) < 0) /* it is still gone, or another shim's */
        return;
    dprintf(fd, "%d\n", getpid());
    close(s->lock);
    s->lock = STEAL_FD(fd);
    uv_close((uv_handle_t *)&s->listener, on_listener_closed);
}

static void watch_signal(struct shim *s, uv_signal_t *h, int signum)
{
    uv_signal_init(&s->loop, h);
    h->data = s;
    uv_signal_start(h, on_term, signum);
}

static void init(struct shim *s, const struct shim_conf *conf)
{
    s->conf = conf;
    s->lock = -1;
    s->grace_s = conf->grace_s;
    s->socket_path = xasprintf("%s/run/shim.sock", conf->runtime);
    list_init(&s->kernels);
    list_init(&s->clients);
    uv_loop_init(&s->loop);
    uv_prepare_init(&s->loop, &s->flush);
    s->flush.data = s;
    uv_prepare_start(&s->flush, on_flush);
    uv_timer_init(&s->loop, &s->late);
    s->late.data = s;
    uv_timer_init(&s->loop, &s->soft);
    watch_signal(s, &s->term, SIGTERM);
    watch_signal(s, &s->intr, SIGINT);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a file size limit is an error like a full disk */
}

static void init_host(struct shim *s)
{
    const char *data = s->conf->data, *runtime = s->conf->runtime;
    struct zctx *z = zctx_new();
    struct zygotes_conf zc = {
        .loop = &s->loop, .zctx = z, .data = runtime, .script = s->conf->zygote};
    s->host = (struct kernel_host){.loop = &s->loop,
                                   .zctx = z,
                                   .data = data,
                                   .runtime = runtime,
                                   .hash_seed = kenv_hash_seed(data),
                                   .journal_limit = (uint64_t)s->conf->journal_limit << 20,
                                   .zygotes = zygotes_new(&zc),
                                   .lend = lend_new(&s->loop),
                                   .arg = s,
                                   .grown = on_grown,
                                   .changed = on_changed,
                                   .gone = on_gone};
    s->host.gpus = gpu_host_new(&s->loop, s->host.lend, data, runtime);
    s->host.sampler = sampler_new(data, true);
    sampler_start(s->host.sampler);
    s->standby = standby_new(s);
    s->supervisor = supervisor_new(&s->host, &s->kernels);
}

static void finish(struct shim *s)
{
    IGNORE_RESULT(unlink(s->socket_path)); /* nothing can be done about it now */
    loop_timer_stop(s->tick);
    loop_timer_stop(s->grace);
    loop_timer_stop(s->end);
    s->tick = s->grace = s->end = NULL;
    standby_free(STEAL(s->standby));
    supervisor_free(STEAL(s->supervisor));
    keeper_free(s->keeper);
    zygotes_free(s->host.zygotes);
    gpu_host_free(STEAL(s->host.gpus));
    lend_free(STEAL(s->host.lend));
    kproc_await(AWAIT_MS); /* before the clients learn that we are gone */
    list_foreach_entry(struct client, c, &s->clients, link) {
        int fd;
        if (uv_fileno((uv_handle_t *)&c->pipe, &fd) == 0)
            IGNORE_RESULT(dup(fd)); /* they learn it when this process has ended, and not before */
        client_close(c);
    }
    kproc_teardown();
    if (loop_fini(&s->loop) < 0)
        log_debug("handles were open at the end", NULL);
    sampler_free(s->host.sampler);
    zctx_free(s->host.zctx);
    clean_run(s->conf->runtime);
    free((char *)s->host.hash_seed);
    free(s->host.carbon);
    free(s->host.notify_command);
    free(s->host.free_gpu_node);
}

int shim_run(const struct shim_conf *conf, struct err *e)
{
    struct shim *s = xcalloc(1, sizeof *s);
    init(s, conf);
    int rc = make_folders(conf->runtime, e);
    if (rc == 0)
        rc = take_lock(s, e);
    if (rc == 0)
        rc = kproc_setup(&s->loop, e);
    if (rc == 0) {
        clean_run(conf->runtime);
        rc = keeper_new(&s->loop, conf->runtime, &s->keeper, e);
    }
    if (rc == 0)
        rc = listen_at(s, e);
    if (rc == 0) {
        init_host(s);
        recover(s);
        s->tick = loop_timer_start(&s->loop, TICK_MS, TICK_MS, on_tick, s);
        shim_check_idle(s);
        log_info("listening", "socket", s->socket_path, NULL);
        uv_run(&s->loop, UV_RUN_DEFAULT);
        finish(s);
    }
    if (s->ended && strcmp(conf->runtime, conf->data) != 0)
        kfiles_remove_tree(conf->runtime);
    if (s->lock >= 0)
        close(s->lock);
    free(s->socket_path);
    free(s);
    return rc;
}
