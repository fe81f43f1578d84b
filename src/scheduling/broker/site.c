#include "broker/site.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "broker/site_usage.h"
#include "lease/allowance.h"
#include "meta/meta.h"

#define KEY_PREFIX "hosts/"
#define TICK_MS 100 /* changes within this time are coalesced */
#define HEARTBEAT_US (2 * SCHED_SECOND)
#define EXPIRY_US (15 * SCHED_SECOND) /* of a host's leases, after its last record */
#define HOSTS_MAX 256

struct site_host {
    char *name;
    json_t *record;
    uint64_t revision;
    int64_t updated_us; /* monotonic, so that expiry does not depend on other hosts' clocks */
    bool is_up;
};

struct site {
    struct lend *lend;
    struct meta *meta;
    struct meta_watch *watch;
    struct loop_timer *ticker;
    struct site_policy policy;
    char *name;
    struct site_host others[HOSTS_MAX];
    size_t count;
    uint64_t published_changes; /* lend_changes() */
    int64_t heartbeat_us;       /* monotonic */
    int64_t notified_us;        /* monotonic; the last event of the watch */
    bool publishing, listing;   /* a request is in flight */
};

/* An autoscaler keeps replacing nodes, whose records stay in etcd. The one that has been gone
 * longest makes way for a record written at `time_us`. */
static struct site_host *replace_departed_host(struct site *s, const char *name, int64_t time_us)
{
    struct site_host *oldest = NULL;
    for (size_t i = 0; i < s->count; i++) {
        int64_t written_us = json_get_int(s->others[i].record, "time", 0);
        if (!s->others[i].is_up && written_us < time_us) {
            oldest = &s->others[i];
            time_us = written_us;
        }
    }
    if (!oldest)
        return NULL;
    free(oldest->name);
    json_decref(oldest->record);
    *oldest = (struct site_host){.name = xstrdup(name)};
    return oldest;
}

static struct site_host *find_or_add_host(struct site *s, const char *name, int64_t time_us)
{
    for (size_t i = 0; i < s->count; i++)
        if (!strcmp(s->others[i].name, name))
            return &s->others[i];
    if (s->count == HOSTS_MAX)
        return replace_departed_host(s, name, time_us);
    s->others[s->count].name = xstrdup(name);
    return &s->others[s->count++];
}

static void receive_record(struct site *s, const struct meta_kv *kv)
{
    const char *name = kv->key + strlen(KEY_PREFIX);
    autojson json_t *record = NULL;
    if (!strcmp(name, s->name) || !kv->value)
        return;
    bool is_valid = json_parse(kv->value, kv->len, &record, NULL) == 0;
    struct site_host *host = find_or_add_host(s, name, json_get_int(record, "time", 0));
    if (!host || !is_valid) {
        log_warn("ignoring a host's usage", "host", name, "reason",
                 host ? "malformed record" : "too many hosts", NULL);
        return;
    }
    /* A listing can lag behind the watch. Revisions also go back when etcd is restored. */
    if (kv->revision <= host->revision &&
        json_get_int(record, "time", 0) <= json_get_int(host->record, "time", 0))
        return;
    bool was_left_behind =
        !host->record && json_get_int(record, "time", 0) < sys.wall_us() - EXPIRY_US;
    json_decref(host->record);
    host->record = STEAL(record);
    host->revision = kv->revision;
    host->updated_us = sys.mono_us() - (was_left_behind ? EXPIRY_US : 0);
}

static void update_scheduler(struct site *s)
{
    autojson json_t *total = json_object();
    for (size_t i = 0; i < s->count; i++) {
        struct site_host *host = &s->others[i];
        bool is_up = host->record && sys.mono_us() - host->updated_us < EXPIRY_US;
        if (is_up && !host->is_up)
            log_info("counting the leases of another host", "host", host->name, NULL);
        else if (!is_up && host->is_up)
            log_warn("host is unreachable; its leases no longer count", "host", host->name, NULL);
        host->is_up = is_up;
        site_usage_add(total, host->record, is_up, &s->policy, sys.wall_us());
    }
    lend_elsewhere(s->lend, total);
}

static void receive_records(struct site *s, const struct meta_kv *kv, size_t n)
{
    for (size_t i = 0; i < n; i++)
        receive_record(s, &kv[i]);
    update_scheduler(s);
}

static void on_changed(void *arg, int all, const struct meta_kv *kv, size_t n)
{
    struct site *s = arg;
    (void)all;
    s->notified_us = sys.mono_us();
    receive_records(s, kv, n);
}

static void on_listed(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct site *s = arg;
    s->listing = false;
    if (rc == 0)
        receive_records(s, kv, n);
}

/* The metadata store logs failures, and the next heartbeat repeats the write. */
static void on_published(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct site *s = arg;
    (void)rc, (void)kv, (void)n;
    s->publishing = false;
}

static void publish_usage(struct site *s)
{
    autojson json_t *record = lend_room(s->lend);
    json_object_del(record, "waits");
    json_set_int(record, "time", sys.wall_us());
    autofree char *key = xasprintf(KEY_PREFIX "%s", s->name);
    autofree char *text = json_text(record);
    s->published_changes = lend_changes(s->lend);
    s->publishing = true;
    meta_put(s->meta, key, text, strlen(text), META_ANY, on_published, s);
}

static void on_tick(void *arg)
{
    struct site *s = arg;
    int64_t now_us = sys.mono_us();
    bool is_due = now_us - s->heartbeat_us >= HEARTBEAT_US;
    if (!s->publishing && (is_due || s->published_changes != lend_changes(s->lend)))
        publish_usage(s);
    if (!is_due)
        return;
    s->heartbeat_us = now_us;
    /* The watch reports our own heartbeats, unless it is connected to a lost member. */
    if (!s->listing && now_us - s->notified_us > 2 * HEARTBEAT_US) {
        s->listing = true;
        meta_get(s->meta, KEY_PREFIX, 1, on_listed, s);
    }
    update_scheduler(s);
}

json_t *site_model(const struct site *s)
{
    json_t *others = json_array();
    for (size_t i = 0; i < s->count; i++) {
        const struct site_host *host = &s->others[i];
        json_int_t devices = json_get_int(json_object_get(host->record, "has"), "devices", 0);
        json_int_t available = host->is_up ? json_get_int(host->record, "devices", 0) : 0;
        json_array_append_new(others,
                              json_pack("{s:s,s:b,s:I,s:I}", "host", host->name, "up", host->is_up,
                                        "devices", devices, "free", available));
    }
    return json_pack("{s:s,s:s*,s:o}", "host", s->name, "reason", meta_trouble(s->meta), "others",
                     others);
}

const char *site_host_name(const struct site *s)
{
    return s->name;
}

struct meta *site_meta(const struct site *s)
{
    return s->meta;
}

static int64_t current_period(void *lend, const char *name)
{
    return lend_quota_period(lend, name);
}

static int open_metadata_store(struct site *s, uv_loop_t *loop, const char *dir, struct err *e)
{
    autofree char *path = xasprintf("%s/broker.json", dir);
    autobuf struct buf text = BUF_INIT(1 << 16);
    autojson json_t *config = NULL;
    int rc = fs_read_path(path, text.max, &text, e);
    if (rc == 0)
        rc = json_parse(buf_str(&text), text.len, &config, e);
    if (!s->name)
        s->name = xstrdup(json_get_str(config, "host", ""));
    if (rc == 0 && !*s->name)
        rc = err_set(e, ERR_CONFIG, "%s has no host name", path);
    if (rc < 0)
        return err_wrap(e, "--site needs a folder written by `reitos site join`");
    return meta_open(loop, json_get_str(config, "meta", ""), &s->meta, e);
}

int site_open(uv_loop_t *loop, const char *dir, const char *host, const struct conf *options,
              struct lend *lend, struct site **ret, struct err *e)
{
    struct site *s = xcalloc(1, sizeof *s);
    s->name = host ? xstrdup(host) : NULL;
    s->lend = s->policy.arg = lend;
    s->policy.period_us = current_period;
    s->policy.half_life_us = options->lend_half_life * SCHED_SECOND;
    int rc = sched_limit_parse(options->user_limit, &s->policy.user_limit, e);
    if (rc == 0)
        rc = groups_parse(options->group_limit, &s->policy.groups, e);
    if (rc == 0)
        rc = open_metadata_store(s, loop, dir, e);
    if (rc < 0) {
        site_close(s);
        return rc;
    }
    s->notified_us = sys.mono_us();
    s->watch = meta_watch(s->meta, KEY_PREFIX, on_changed, s);
    s->ticker = loop_timer_start(loop, TICK_MS, TICK_MS, on_tick, s);
    *ret = s;
    return 0;
}

void site_close(struct site *s)
{
    if (!s)
        return;
    loop_timer_stop(s->ticker);
    meta_unwatch(s->watch);
    if (s->meta)
        meta_close(s->meta);
    for (size_t i = 0; i < s->count; i++) {
        free(s->others[i].name);
        json_decref(s->others[i].record);
    }
    groups_free(s->policy.groups);
    free(s->name);
    free(s);
}
