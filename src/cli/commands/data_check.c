#include "cli/commands/data_check.h"

#include <errno.h>
#include <libgen.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/space.h"
#include "store/probe.h"

static int check_store(const struct conf *conf, struct err *e)
{
    autofree char *path = xasprintf("%s/store", conf->data);
    struct store_options options = {.read_only = 1, .quota = (uint64_t)conf->state_quota << 20};
    struct store *store = NULL;
    int rc = store_open(path, &options, &store, e);
    if (rc == ERR_NOT_FOUND) /* the daemon creates it */
        return 0;
    if (rc == 0)
        rc = store_probe(store, e);
    store_close(store);
    return rc;
}

int data_check_writable(const struct conf *conf, struct err *e)
{
    static const char *const parts[] = {"run/", "kernels/", "meta.db", "store/", "store/lock"};
    autofree char *folder = data_folder_existing_ancestor(conf->data);
    autofree char *inside = xasprintf("%s/.", folder);
    if (access(inside, W_OK | X_OK) < 0)
        return err_errno(e, errno, "cannot write to %s", folder);
    for (size_t i = 0; i < COUNTOF(parts); i++) {
        autofree char *path = xasprintf("%s/%s", conf->data, parts[i]);
        if (access(path, W_OK) < 0 && errno != ENOENT)
            return err_errno(e, errno, "cannot write to %s", path);
    }
    if (space_measure(folder, 0).free == 0)
        return err_set(e, ERR_FULL, "%s: the disk is full", folder);
    return check_store(conf, e);
}
