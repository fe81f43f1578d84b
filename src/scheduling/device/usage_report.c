#include "device/usage_report.h"

#include <errno.h>

#include "base/alloc.h"
#include "device/inventory.h"

struct notebook_names {
    const struct usage_query *query;
    json_t *by_kernel; /* also "KERNEL COUNT": the ID of that cell */
    char placeholder[256];
    char user[256]; /* the broker's name for the caller, once known; JupyterHub's may differ */
};

static void collect_name(void *arg, struct usage_entry *entry)
{
    json_set_str(arg, entry->kernel, entry->path);
    autofree char *key = xasprintf("%s %lld", entry->kernel, (long long)entry->count);
    if (entry->cell)
        json_set_str(arg, key, entry->cell);
}

static void name_lease(struct notebook_names *names, struct usage_entry *entry)
{
    autofree char *key = xasprintf("%s %lld", entry->kernel, (long long)entry->count);
    bool is_own = json_object_get(names->by_kernel, entry->kernel);
    if (is_own)
        snprintf(names->user, sizeof names->user, "%s", entry->user);
    entry->cell = json_get_str(names->by_kernel, key, is_own ? NULL : "(all cells)");
    snprintf(names->placeholder, sizeof names->placeholder, "(%s)", entry->user);
    entry->path = json_get_str(names->by_kernel, entry->kernel, names->placeholder);
}

static void insert_name(void *arg, struct usage_entry *entry)
{
    struct notebook_names *names = arg;
    if (!entry->is_footprint)
        name_lease(names, entry);
    else if (*names->user)
        entry->user = names->user;
    if (names->query->visit)
        names->query->visit(names->query->arg, entry);
}

static int sum_by_notebook(const char *own, const char *shared, const struct usage_query *q,
                           struct usage *ret, struct err *e)
{
    autojson json_t *by_kernel = json_object();
    struct notebook_names names = {.query = q, .by_kernel = by_kernel};
    struct usage_query query = {
        .from_us = q->from_us, .visit = collect_name, .arg = by_kernel, .running = q->running};
    int rc = usage_sum(own, &query, ret, e);
    if (rc < 0)
        return rc;
    usage_free(ret);
    query = *q;
    query.visit = insert_name;
    query.arg = &names;
    return usage_sum(shared, &query, ret, e);
}

int usage_report(const struct conf *conf, const struct usage_query *q, struct usage *ret,
                 struct err *e)
{
    autojson json_t *inventory = NULL;
    *ret = (struct usage){0};
    if (!*conf->broker)
        return usage_sum(conf->data, q, ret, e);
    int rc = inventory_read(conf->broker, &inventory, e);
    if (rc < 0)
        return rc;
    const char *shared = json_get_str(inventory, "data", "");
    if (access(shared, X_OK) < 0)
        return err_errno(e, errno, "cannot read the broker's data folder %s", shared);
    if (q->by == USAGE_NOTEBOOK || q->by == USAGE_CELL || q->footprints)
        return sum_by_notebook(conf->data, shared, q, ret, e);
    return usage_sum(shared, q, ret, e);
}
