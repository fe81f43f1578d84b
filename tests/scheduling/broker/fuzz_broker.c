/* A broker with simulated devices and two clients. Each input line is a JSON message, or one of
 * "s" (switch clients), "d" (disconnect), "t" (let time pass), "T" (let a suspension time out) and
 * "r" (restart the broker). No device may ever be reserved beyond its capacity. fuzz_frame.c covers
 * the framing. */
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/broker_own.h"

#define DEVICES 3
#define REQUIRE(condition) ((condition) ? (void)0 : abort())

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char folder[] = "/dev/shm/reitos-fuzz-broker-XXXXXX"; /* restarts call fsync() */
static struct conf options;
/* Revocation stays disabled: the input names arbitrary process IDs. */
static struct broker_conf conf = {.options = &options, .data = folder};
static uv_loop_t loop;
static struct broker *broker;
static struct broker_client *clients[2];
static int peers[2];
static int64_t now_us;

static int64_t virtual_clock(void)
{
    return __atomic_add_fetch(&now_us, 100, __ATOMIC_RELAXED);
}

static void remove_folder(void)
{
    struct fs_root tmp;
    broker_close(broker);
    REQUIRE(fs_root_open("/dev/shm", &tmp, NULL) == 0);
    REQUIRE(fs_remove_tree(&tmp, folder + strlen("/dev/shm/"), NULL) == 0);
    fs_root_close(&tmp);
}

static void set_up(void)
{
    REQUIRE(mkdtemp(folder));
    log_setup(LOG_ERROR, 0, "fuzz");
    sys.mono_us = virtual_clock;
    conf_defaults(&options);
    const char *ini = "[reitos]\nlend-policy = las\nlend-long = 1\n";
    REQUIRE(conf_parse_ini(&options, "fuzz", ini, strlen(ini), NULL) == 0);
    options.simulated = DEVICES;
    conf.socket = xasprintf("%s/socket", folder);
    uv_loop_init(&loop);
    REQUIRE(broker_open(&loop, &conf, &broker, NULL) == 0);
    atexit(remove_folder);
}

static void disconnect(int index)
{
    if (!clients[index])
        return;
    broker_client_close(STEAL(clients[index]));
    close(peers[index]);
}

/* The input cannot guess a token, so "declined": 1 stands for the current one. */
static void fill_in_token(json_t *message)
{
    list_foreach(it, &broker->leases)
    {
        const struct lease *lease = container_of(it, struct lease, link);
        if (lease->decision.suspend && json_get_int(message, "declined", 0) == 1)
            json_object_set_new(message, "declined", json_integer(lease->decision.suspend));
    }
}

static void send_line(int index, const char *line, size_t length)
{
    autojson json_t *message = NULL;
    struct lease_decision decision;
    int pair[2];
    if (json_parse(line, length, &message, NULL) < 0)
        return;
    IGNORE_RESULT(lease_decision_decode(message, &decision, NULL)); /* the shim's parser */
    fill_in_token(message);
    account_get(broker, geteuid())->budget_us = 0;
    if (!clients[index]) {
        REQUIRE(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0);
        peers[index] = pair[1];
        clients[index] = broker_client_open(broker, pair[0]);
    }
    if (broker_client_receive(clients[index], message, NULL) < 0)
        disconnect(index);
}

static void check_capacity(void)
{
    for (int device = 0; device < SCHED_DEVICES; device++) {
        uint32_t reserved = 0;
        list_foreach(it, &broker->leases)
        {
            const struct lease *lease = container_of(it, struct lease, link);
            if (lease_occupied(lease) >> device & 1)
                reserved += loan_idle_devices(&lease->loan) >> device & 1
                                ? loan_status(&lease->loan)->left_share
                                : lease->loan.need.share;
        }
        REQUIRE(reserved <= (device < DEVICES ? SCHED_WHOLE : 0));
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    int index = 0, restarts = 0;
    if (!broker)
        set_up();
    for (size_t at = 0, length; at < size; at += length + 1) {
        const char *line = (const char *)data + at, *end = memchr(line, '\n', size - at);
        length = end ? (size_t)(end - line) : size - at;
        if (*line == 's') {
            index = !index;
        } else if (*line == 'd') {
            disconnect(index);
        } else if (*line == 't') {
            __atomic_add_fetch(&now_us, 2 * SCHED_SECOND, __ATOMIC_RELAXED);
            lend_look(broker->lend);
        } else if (*line == 'T') {
            __atomic_add_fetch(&now_us, 100 * SCHED_SECOND, __ATOMIC_RELAXED);
            list_foreach(it, &broker->leases)
                lease_check_suspension(container_of(it, struct lease, link));
        } else if (*line == 'r' && !restarts++) {
            disconnect(0);
            disconnect(1);
            broker_close(broker);
            REQUIRE(broker_open(&loop, &conf, &broker, NULL) == 0);
        } else {
            send_line(index, line, length);
        }
        broker->ticker = loop_timer_stop(broker->ticker); /* it follows the real clock */
        uv_run(&loop, UV_RUN_NOWAIT);
        check_capacity();
    }
    disconnect(0);
    disconnect(1);
    list_foreach(it, &broker->leases) lease_close(container_of(it, struct lease, link));
    return 0;
}
