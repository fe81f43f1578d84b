/* The transfer record: what another node needs of a kernel besides its versions and its journal.
 *
 * It has the kernel's secrets and, once the running cell has a savepoint, how to continue that cell
 * and the cells behind it. It exists only in memory. The model has a stamp that changes with it, so
 * that other daemons fetch it (clusters/cluster/transfer.c) and hand it to their shim when they
 * take the kernel. After a failover it may be slightly old, so it names the request that it is
 * about, and the new node compares that with the journal. */
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/config/auto_continue.h"
#include "base/log.h"
#include "shim/kernel_own.h"

#define QUEUED_BYTES_MAX ((size_t)4 << 20)

struct kernel_transfer {
    int64_t stamp; /* 0 while the record has always been empty */
    struct kfiles_vault_stamp vault;
    json_t *cell; /* see describe_cell(); or NULL */
    bool needs_lease;
};

static void touch(struct kernel *k)
{
    k->transfer->stamp = MAX(k->transfer->stamp + 1, sys.wall_us());
    k->host->changed(k->host->arg, k, 1);
}

static bool is_about(const json_t *cell, struct jmsg *request)
{
    const struct jhead *h;
    return cell && request && jmsg_head(request, &h, NULL) == 0 &&
           !strcmp(h->msg_id, json_get_str(cell, "request", ""));
}

/* {request, progress, automatic, started_us, saved_us}; NULL without a savepoint. New reference. */
static json_t *describe_cell(const struct kernel *k, const json_t *status)
{
    const struct jhead *h;
    struct jmsg *request = kernel_continue_cell(k);
    if (!request || jmsg_head(request, &h, NULL) < 0)
        return NULL;
    json_t *progress = kernel_continue_export(k, status);
    if (!progress)
        return NULL;
    json_t *last = k->transfer->cell;
    bool is_same = is_about(last, request);
    if (is_same && json_equal(progress, json_object_get(last, "progress"))) {
        json_decref(progress);
        return json_incref(last);
    }
    /* Another node may have a record that says so, so the lease is needed until the cell ends. */
    bool was_automatic = is_same && json_get_bool(last, "automatic", 0);
    return json_pack("{s:s,s:o,s:b,s:I,s:I}", "request", h->msg_id, "progress", progress,
                     "automatic", was_automatic || auto_continue_is_on(k->host->auto_continue),
                     "started_us", (json_int_t)kernel_notify_started_us(k), "saved_us",
                     (json_int_t)sys.wall_us());
}

static void set_cell(struct kernel *k, json_t *cell)
{
    bool has_changed = cell != k->transfer->cell;
    json_decref(k->transfer->cell);
    k->transfer->cell = cell;
    /* A node with an older record would run the queued cells too, so they inherit the lease. */
    bool has_cells = execq_running(k->queue) || execq_waiting(k->queue);
    bool may_continue = json_get_bool(cell, "automatic", 0) || (cell && k->host->has_peers);
    k->transfer->needs_lease = may_continue || (k->transfer->needs_lease && has_cells);
    kernel_fence_require_lease(k, k->transfer->needs_lease);
    if (has_changed)
        touch(k);
}

void kernel_transfer_refresh(struct kernel *k)
{
    if (!k->host->others)
        return;
    struct kfiles_vault_stamp vault = kfiles_vault_stamp(&k->files);
    if (vault.size != k->transfer->vault.size || vault.time_ns != k->transfer->vault.time_ns) {
        k->transfer->vault = vault;
        touch(k);
    }
    bool runs = execq_running(k->queue) != NULL;
    autojson json_t *status = runs ? kfiles_status(&k->files) : NULL;
    if (runs && !status) /* the kernel is writing it */
        return;
    set_cell(k, describe_cell(k, status));
}

void kernel_transfer_cell_ended(struct kernel *k)
{
    set_cell(k, NULL);
}

void kernel_transfer_queue_grew(struct kernel *k)
{
    if (k->transfer->cell)
        touch(k);
}

struct queued {
    const struct jmsg *skipped;
    json_t *requests;
    size_t bytes;
};

static void add_queued(void *arg, const struct jmsg *cell)
{
    struct queued *q = arg;
    autojson json_t *header = NULL, *metadata = NULL, *content = NULL;
    if (cell == q->skipped)
        return;
    q->bytes += jmsg_bytes(cell);
    if (q->bytes > QUEUED_BYTES_MAX || jmsg_json(cell, JPART_HEADER, &header, NULL) < 0 ||
        jmsg_json(cell, JPART_METADATA, &metadata, NULL) < 0 ||
        jmsg_json(cell, JPART_CONTENT, &content, NULL) < 0) {
        q->bytes = QUEUED_BYTES_MAX + 1; /* no later cell may run without it */
        return;
    }
    json_array_append_new(q->requests, json_pack("{s:O,s:O,s:O}", "header", header, "metadata",
                                                 metadata, "content", content));
}

int kernel_transfer_export(struct kernel *k, json_t *record, struct err *e)
{
    kernel_transfer_refresh(k);
    autobuf struct buf secrets = BUF_INIT(KFILES_VAULT_MAX);
    if (kfiles_vault_read(&k->files, &secrets, e) < 0)
        return e->code;
    if (json_object_set_new(record, "secrets", json_stringn(buf_str(&secrets), secrets.len)) < 0)
        return err_set(e, ERR_INVALID, "the secrets of kernel %s are damaged", k->id);
    json_set_int(record, "stamp", k->transfer->stamp);
    json_set_bool(record, "handed_over", kernel_has_handed_over_cell(k));
    if (!k->transfer->cell)
        return 0;
    struct queued queued = {.skipped = kernel_continue_cell(k), .requests = json_array()};
    execq_each_cell(k->queue, add_queued, &queued);
    json_object_set(record, "cell", k->transfer->cell);
    json_object_set_new(record, "queued", queued.requests);
    return 0;
}

int kernel_transfer_import_secrets(struct kernel *k, const json_t *record, struct err *e)
{
    const char *secrets = json_get_str(record, "secrets", "");
    return *secrets ? kfiles_vault_write(&k->files, secrets, e) : 0;
}

const json_t *kernel_transfer_cell(const json_t *record, struct jmsg *request)
{
    const json_t *cell = json_object_get(record, "cell");
    return is_about(cell, request) ? cell : NULL;
}

void kernel_transfer_import_queue(struct kernel *k, const json_t *record)
{
    json_foreach_item(entry, json_object_get(record, "queued")) {
        struct err e = {0};
        const struct jhead *h;
        autojmsg struct jmsg *m =
            jmsg_from_json(JCHAN_SHELL, json_object_get(entry, "header"), NULL,
                           json_object_get(entry, "metadata"), json_object_get(entry, "content"));
        if (!m || jmsg_head(m, &h, &e) < 0 || execq_push(k->queue, m, &e) < 0) {
            log_warn("queued cells were lost in a failover", "kernel", k->id, "reason", e.msg,
                     NULL);
            return;
        }
        delivery_record(&k->delivery, h->msg_id); /* a gateway may send it again */
    }
}

void kernel_transfer_describe(const struct kernel *k, json_t *model)
{
    json_set_int(model, "transfer", k->transfer->stamp);
}

void kernel_transfer_init(struct kernel *k)
{
    k->transfer = xcalloc(1, sizeof *k->transfer);
}

void kernel_transfer_free(struct kernel *k)
{
    json_decref(k->transfer->cell);
    free(k->transfer);
}
