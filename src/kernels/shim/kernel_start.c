/* Creates a kernel from a start request, or from the folder that an earlier shim left. */
#include <string.h>

#include "base/alloc.h"
#include "base/messages.h"
#include "shim/kernel_own.h"

static int valid_id(const char *id)
{
    size_t n = strlen(id);
    return n > 0 && n < SYS_UUID_MAX &&
           strspn(id, "0123456789abcdefABCDEFghijklmnopqrstuvwxyzGHIJKLMNOPQRSTUVWXYZ-_") == n;
}

static int check_request(const json_t *r, struct err *e)
{
    if (!valid_id(json_get_str(r, "k", "")))
        return err_set(e, ERR_INVALID, "start: k must be an id of 1 to 36 letters and digits");
    const json_t *argv = json_object_get(r, "argv");
    if (!json_is_array(argv) || json_array_size(argv) == 0)
        return err_set(e, ERR_INVALID, "start: argv is missing");
    json_foreach_item(item, argv)
        if (!json_is_string(item))
            return err_set(e, ERR_INVALID, "start: argv must hold strings");
    const json_t *z = json_object_get(r, "zygote");
    if (json_is_object(z) && !*json_get_str(z, "python", ""))
        return err_set(e, ERR_INVALID, "start: zygote.python is missing");
    return 0;
}

static json_t *object_or_new(const json_t *v)
{
    return json_is_object(v) ? json_deep_copy(v) : json_object();
}

int kernel_start(const struct kernel_host *host, const json_t *request, struct kernel **ret,
                 struct err *e)
{
    int rc = check_request(request, e);
    if (rc < 0)
        return rc;
    struct kernel *k = kernel_new(host, json_get_str(request, "k", ""));
    const json_t *after = json_object_get(request, "after");
    k->spec = json_deep_copy(request);
    json_object_del(k->spec, "after"); /* it has secrets, and the spec is saved */
    k->annotation = object_or_new(json_object_get(request, "annotation"));
    k->started_us = k->active_us = sys.wall_us();
    if ((rc = kfiles_init(&k->files, host->runtime, k->id, e)) < 0 ||
        (rc = kernel_transfer_import_secrets(k, json_object_get(after, "transfer"), e)) < 0 ||
        (rc = journal_open(k->files.journal, host->journal_limit, &k->journal, e)) < 0) {
        kernel_free(k);
        return rc;
    }
    if (json_is_object(after))
        kernel_take(k, after);
    json_set_str(k->spec, "last_node", json_get_str(after, "node", ""));
    if (!k->next.restore && json_get_bool(request, "resume", 0))
        k->next.resume = RESUME_WANTED;
    kernel_save(k);
    kernel_launch(k);
    *ret = k;
    return 0;
}

int kernel_recover(const struct kernel_host *host, const char *id, struct kernel **ret,
                   struct err *e)
{
    if (!valid_id(id))
        return err_set(e, ERR_INVALID, "%s: not a kernel", id);
    struct kernel *k = kernel_new(host, id);
    autojson json_t *record = NULL;
    int rc = kfiles_init(&k->files, host->runtime, id, e);
    if (rc == 0)
        rc = kfiles_load(k->files.dir, &record, e);
    if (rc == 0)
        rc = check_request(json_object_get(record, "spec"), e);
    if (rc == 0 && json_get_bool(json_object_get(record, "spec"), "own", 0))
        rc = err_set(e, ERR_GONE, "%s: its owner exited with the previous shim", id);
    if (rc == 0)
        rc = journal_open(k->files.journal, host->journal_limit, &k->journal, e);
    int64_t acked = json_get_int(record, "acked", 0);
    k->info = json_incref(json_object_get(record, "info"));
    int lives = rc == 0 && json_get_bool(record, "goes_on", 0);
    if (rc == 0 && !lives && (int64_t)journal_head(k->journal) <= acked)
        rc = err_set(e, ERR_GONE, "%s: nothing to keep", id);
    if (rc < 0) {
        kernel_free(k);
        return rc;
    }
    journal_ack(k->journal, (uint64_t)acked);
    k->spec = json_incref(json_object_get(record, "spec"));
    k->annotation = object_or_new(json_object_get(record, "annotation"));
    k->started_us = k->active_us = json_get_int(record, "started_us", 0);
    const char *reason = json_get_str(record, "reason", "");
    kernel_set_reason(k, *reason ? reason : MSG_KERNELS_KILLED_TEXT);
    k->state = lives ? KSTATE_ASLEEP : KSTATE_DEAD;
    k->ready_once = 1;
    kernel_shown(k);
    if (lives)
        kernel_take_up(k);
    *ret = k;
    return 0;
}

void kernel_annotate(struct kernel *k, json_t *annotation)
{
    json_decref(k->annotation);
    k->annotation = object_or_new(annotation);
    kernel_save(k);
    k->host->changed(k->host->arg, k, 1);
}
