/* Two nodes on one loop: versions copied between them, and what happens to that when one ends. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <signal.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/listener.h"
#include "base/sys.h"
#include "journal/journal.h"
#include "node/node_own.h"
#include "wire/link_keys.h"

#define KERNELS 5 /* of a, which b is asked to hold at once */
#define PIECES 200

struct one {
    struct node *n;
    struct store *store;
    int ups, downs;
    uint64_t said; /* position of the last message of a journal that it follows */
};

struct fixture {
    char dir[64];
    uv_loop_t loop;
    struct meta *m;
    struct one a, b;
    int spread, failed;
    struct chunk_id roots[KERNELS];
};

static void on_up(void *arg, const char *name)
{
    (void)name;
    ((struct one *)arg)->ups++;
}

static void on_down(void *arg, const char *name, const char *why)
{
    (void)name, (void)why;
    ((struct one *)arg)->downs++;
}

static void on_stood(void *arg)
{
    (void)arg;
}

static void on_said(void *arg, const char *kid, struct jmsg *m)
{
    assert_string_equal(kid, "k");
    ((struct one *)arg)->said = m->seq;
}

static json_t *load(void *arg)
{
    (void)arg;
    return json_object();
}

static const struct node_ops ops = {on_up, on_down, on_stood, on_said, load, NULL, NULL, NULL};

static void begin(struct fixture *f, struct one *o, const char *name,
                  const struct link_identity *ca)
{
    struct link_identity own;
    struct err e = {0};
    struct store_options so = {0};
    autofree char *data = xasprintf("%s/%s", f->dir, name), *key = xasprintf("%s.pem", data);
    autofree char *store = xasprintf("%s/store", data);
    assert_int_equal(fs_mkdirs(data, 0700, &e), 0);
    assert_int_equal(link_identity_new(ca, name, "127.0.0.1", &own, &e), 0);
    autofree char *all = xasprintf("%s%s%s", own.key, own.certificate, ca->certificate);
    link_identity_free(&own);
    assert_int_equal(fs_write_path(key, all, strlen(all), 0600, &e), 0);
    assert_int_equal(store_open(store, &so, &o->store, &e), 0);
    struct node_conf c = {.loop = &f->loop,
                          .meta = f->m,
                          .store = o->store,
                          .data = data,
                          .keys = key,
                          .listen = "127.0.0.1:0",
                          .address = "",
                          .heartbeat_timeout_ms = HEARTBEAT_TIMEOUT_MIN_MS,
                          .zone = ""};
    if (node_open(&c, &ops, o, &o->n, &e) < 0)
        fail_msg("%s", e.msg);
}

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);
    struct link_identity ca;
    struct err e = {0};
    strcpy(f->dir, "/tmp/test_node.XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    uv_loop_init(&f->loop);
    autofree char *url = xasprintf("sqlite:%s/meta.db", f->dir);
    assert_int_equal(meta_open(&f->loop, url, &f->m, &e), 0);
    assert_int_equal(link_identity_new(NULL, "all", NULL, &ca, &e), 0);
    begin(f, &f->a, "a", &ca);
    begin(f, &f->b, "b", &ca);
    link_identity_free(&ca);
    while (!f->a.ups || !f->b.ups)
        uv_run(&f->loop, UV_RUN_ONCE);
    *state = f;
    return 0;
}

static void end(struct fixture *f, struct one *o)
{
    loop_drain(&f->loop); /* as the daemon does */
    node_close(o->n);
    o->n = NULL;
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    if (f->a.n)
        end(f, &f->a);
    if (f->b.n)
        end(f, &f->b);
    meta_close(f->m);
    assert_int_equal(loop_fini(&f->loop), 0);
    store_close(f->a.store);
    store_close(f->b.store);
    autofree char *command = xasprintf("rm -rf %s", f->dir);
    assert_int_equal(system(command), 0);
    free(f);
    return 0;
}

/* A chunk of a's store with many below it, different for each `i`. */
static void put(struct fixture *f, int i)
{
    struct chunk_id ids[PIECES];
    struct store_batch *b = store_begin(f->a.store);
    for (int k = 0; k < PIECES; k++) {
        char text[64];
        snprintf(text, sizeof text, "piece %d of %d", k, i);
        assert_int_equal(store_put(b, NULL, 0, text, strlen(text), &ids[k], NULL), 0);
    }
    assert_int_equal(store_put(b, ids, PIECES, "", 0, &f->roots[i], NULL), 0);
    assert_int_equal(store_sync(b, NULL), 0);
    store_end(b);
}

static void on_spread(void *arg, const struct err *e)
{
    struct fixture *f = arg;
    f->spread++;
    f->failed += e != NULL;
}

/* a asks b to hold the versions of all its kernels. */
static void spread_all(struct fixture *f)
{
    for (int i = 0; i < KERNELS; i++) {
        char kid[16];
        put(f, i);
        snprintf(kid, sizeof kid, "kernel%d", i);
        node_spread(f->a.n, kid, &f->roots[i], on_spread, f);
    }
}

static size_t fetches(struct one *o)
{
    size_t n = 0;
    const struct peer *p = container_of(o->n->peers.next, struct peer, link);
    list_foreach(it, (struct list *)&p->fetches) n++;
    return n;
}

static void until_it_fetches(struct fixture *f)
{
    while (fetches(&f->b) < 2)
        uv_run(&f->loop, UV_RUN_ONCE);
}

static void test_versions_are_copied(void **state)
{
    struct fixture *f = *state;
    spread_all(f);
    while (f->spread < KERNELS)
        uv_run(&f->loop, UV_RUN_ONCE);
    assert_int_equal(f->failed, 0);
    for (int i = 0; i < KERNELS; i++)
        assert_int_equal(store_has(f->b.store, NULL, &f->roots[i]), 1);
    assert_int_equal(store_verify(f->b.store, &(struct store_check){0}, NULL), 0);
    node_let_go(f->b.n, "kernel0");
}

/* Several versions are on their way from a node that ends. */
static void test_source_ends(void **state)
{
    struct fixture *f = *state;
    spread_all(f);
    until_it_fetches(f);
    end(f, &f->a);
    while (!f->b.downs)
        uv_run(&f->loop, UV_RUN_ONCE);
    loop_drain(&f->loop);
    assert_int_equal(fetches(&f->b), 0);
    assert_int_equal(f->spread, KERNELS);
}

/* The same where the one that fetches ends; the other is told, and does not wait. */
static void test_holder_ends(void **state)
{
    struct fixture *f = *state;
    spread_all(f);
    until_it_fetches(f);
    end(f, &f->b);
    while (f->spread < KERNELS)
        uv_run(&f->loop, UV_RUN_ONCE);
}

/* A node leaves the cluster while its chunks are being stored. */
static void test_source_leaves(void **state)
{
    struct fixture *f = *state;
    const struct peer *a = container_of(f->b.n->peers.next, struct peer, link);
    spread_all(f);
    while (!a->storing)
        uv_run(&f->loop, UV_RUN_ONCE);
    meta_put(f->m, "node/a", NULL, 0, META_ANY, NULL, NULL);
    while (!f->b.downs || f->spread < KERNELS) /* it joins again at once */
        uv_run(&f->loop, UV_RUN_ONCE);
    assert_int_equal(f->b.downs, 1);
}

/* The request that was sent ahead gets no reply on the new link. Only its fetch may fail. */
static void test_link_is_replaced(void **state)
{
    struct fixture *f = *state;
    struct peer *a = container_of(f->b.n->peers.next, struct peer, link);
    struct chunk root;
    spread_all(f);
    assert_int_equal(store_get(f->a.store, &f->roots[0], &root, NULL), 0);
    while (!a->storing || !store_has(f->b.store, NULL, &root.refs[0]))
        uv_run(&f->loop, UV_RUN_ONCE);
    chunk_free(&root);
    chunks_peer_down(a);
    chunks_dial(a);
    while (f->spread < KERNELS)
        uv_run(&f->loop, UV_RUN_ONCE);
    assert_in_range(f->failed, 0, 1);
    assert_int_equal(fetches(&f->b), 0);
}

/* A program here and one there; the nodes end before they do. */
static void test_sockets_lead_there(void **state)
{
    struct fixture *f = *state;
    struct listener there;
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    char text[8] = "";
    autofree char *run = xasprintf("%s/b/run", f->dir);
    autofree char *spec = xasprintf("unix:%s/shim.sock", run);
    assert_int_equal(fs_mkdirs(run, 0700, NULL), 0);
    assert_int_equal(listener_open(spec, &there, NULL), 0);
    snprintf(a.sun_path, sizeof a.sun_path, "%s/a/nodes/b/run/shim.sock", f->dir);
    autofd int here = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(here, (struct sockaddr *)&a, sizeof a), 0);
    assert_int_equal(write(here, "hello", 5), 5);
    autofd int other = -1;
    while ((other = accept4(there.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK)) < 0)
        uv_run(&f->loop, UV_RUN_ONCE);
    while (recv(other, text, sizeof text, MSG_DONTWAIT) < 0)
        uv_run(&f->loop, UV_RUN_ONCE);
    assert_string_equal(text, "hello");
    listener_close(&there);
}

/* The other node is silent; TCP would tell only after minutes. */
static void test_sockets_to_a_silent_node_end(void **state)
{
    struct fixture *f = *state;
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    struct peer *b = container_of(f->a.n->peers.next, struct peer, link);
    char text[8];
    autofree char *run = xasprintf("%s/b/run", f->dir);
    autofree char *spec = xasprintf("unix:%s/shim.sock", run);
    struct listener there;
    assert_int_equal(fs_mkdirs(run, 0700, NULL), 0);
    assert_int_equal(listener_open(spec, &there, NULL), 0);
    snprintf(a.sun_path, sizeof a.sun_path, "%s/a/nodes/b/run/shim.sock", f->dir);
    autofd int here = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(here, (struct sockaddr *)&a, sizeof a), 0);
    autofd int other = -1;
    while ((other = accept4(there.fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK)) < 0)
        uv_run(&f->loop, UV_RUN_ONCE);
    int64_t until = sys.mono_us() + 20000000;
    ssize_t n = -1;
    while ((n = recv(here, text, sizeof text, MSG_DONTWAIT)) < 0 && sys.mono_us() < until) {
        b->heard_us = 0; /* whatever it has said meanwhile */
        uv_run(&f->loop, UV_RUN_ONCE);
    }
    assert_true(f->a.downs > 0);
    assert_int_equal(n, 0);
    listener_close(&there);
}

static void say(struct journal *j)
{
    autojmsg struct jmsg *m = jmsg_make(JCHAN_IOPUB, "status", "s", NULL, NULL);
    assert_int_equal(journal_append(j, m, NULL), 0);
}

/* Also after the link for that alone was lost. */
static void test_journals_are_followed(void **state)
{
    struct fixture *f = *state;
    struct journal *j;
    struct peer *b = container_of(f->a.n->peers.next, struct peer, link);
    autofree char *dir = xasprintf("%s/b/kernels/k/journal", f->dir);
    assert_int_equal(fs_mkdirs(dir, 0700, NULL), 0);
    assert_int_equal(journal_open(dir, JOURNAL_LIMIT, &j, NULL), 0);
    say(j);
    node_follow(f->a.n, "b", "k");
    while (f->a.said < 1)
        uv_run(&f->loop, UV_RUN_ONCE);
    link_close(b->journals);
    b->journals = NULL;
    say(j);
    node_grown(f->b.n, "k", 2);
    while (f->a.said < 2)
        uv_run(&f->loop, UV_RUN_ONCE);
    assert_int_equal(node_followed(f->a.n, "k"), 2);
    journal_close(j);
}

static void test_timeouts_keep_their_order(void **state)
{
    static const int64_t values[] = {INT64_MIN, 0, 800, 801, 5000, 60000, INT64_MAX};
    (void)state;
    for (size_t i = 0; i < COUNTOF(values); i++) {
        struct timeouts t = timeouts_derive(values[i]);
        assert_in_range(t.stall_us, 1, t.suspect_us - NODE_BEAT_MS * 1000);
        assert_true(t.suspect_us < t.confirm_us && t.confirm_us < t.restart_us);
        assert_true(t.restart_us < t.abandon_us && t.abandon_us < t.evict_us);
    }
    struct timeouts defaults = timeouts_derive(800);
    struct timeouts expected = {600000, 800000, 3000000, 5000000, 60000000, 90000000};
    assert_memory_equal(&defaults, &expected, sizeof expected);
}

static void test_failover_waits_for_a_silent_peer_to_fence(void **state)
{
    struct fixture *f = *state;
    struct peer *b = node_peer(f->a.n, "b");
    assert_false(node_is_fencing(f->a.n, "b"));

    int64_t before_us = sys.mono_us();
    b->heard_us -= 70000000;
    f->a.n->beat_us -= 1000000;
    node_wake(f->a.n);
    assert_false(node_is_up(f->a.n, "b"));
    assert_true(b->fenced_us > before_us + (int64_t)2 * NODE_BEAT_MS * 1000);

    b->fenced_us = INT64_MAX;
    assert_true(node_is_fencing(f->a.n, "b"));
    b->fenced_us = before_us;
    assert_false(node_is_fencing(f->a.n, "b"));
}

static void test_longer_peer_timeout_delays_suspicion_but_not_fencing(void **state)
{
    struct fixture *f = *state;
    struct peer *b = node_peer(f->a.n, "b");
    f->b.n->conf.heartbeat_timeout_ms = 60000;
    while (node_longest_timeouts(f->a.n).suspect_us != 60000000)
        uv_run(&f->loop, UV_RUN_ONCE);

    /* Backdate the last heartbeat. The simulated stall makes node_wake() check the peers. */
    b->heard_us -= 10000000;
    f->a.n->beat_us -= 1000000;
    node_wake(f->a.n);
    assert_true(node_is_isolated(f->a.n));
    assert_true(node_is_up(f->a.n, "b"));

    while (node_is_isolated(f->a.n))
        uv_run(&f->loop, UV_RUN_ONCE);
    b->heard_us -= 70000000;
    f->a.n->beat_us -= 1000000;
    node_wake(f->a.n);
    assert_false(node_is_up(f->a.n, "b"));
}

static void test_peer_with_fixed_timeout_shortens_fencing(void **state)
{
    struct fixture *f = *state;
    f->a.n->conf.heartbeat_timeout_ms = 5000;
    assert_int_equal(node_fencing_timeouts(f->a.n).suspect_us, 5000000);
    json_object_del(node_peer(f->a.n, "b")->load, "heartbeat_timeout");
    assert_int_equal(node_fencing_timeouts(f->a.n).suspect_us, 800000);
}

int main(void)
{
    signal(SIGPIPE, SIG_IGN); /* as the daemon does: peers go while they are written to */
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_versions_are_copied, setup, teardown),
        cmocka_unit_test_setup_teardown(test_source_ends, setup, teardown),
        cmocka_unit_test_setup_teardown(test_holder_ends, setup, teardown),
        cmocka_unit_test_setup_teardown(test_source_leaves, setup, teardown),
        cmocka_unit_test_setup_teardown(test_link_is_replaced, setup, teardown),
        cmocka_unit_test_setup_teardown(test_sockets_lead_there, setup, teardown),
        cmocka_unit_test_setup_teardown(test_sockets_to_a_silent_node_end, setup, teardown),
        cmocka_unit_test_setup_teardown(test_journals_are_followed, setup, teardown),
        cmocka_unit_test(test_timeouts_keep_their_order),
        cmocka_unit_test_setup_teardown(test_failover_waits_for_a_silent_peer_to_fence, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_longer_peer_timeout_delays_suspicion_but_not_fencing,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(test_peer_with_fixed_timeout_shortens_fencing, setup,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
