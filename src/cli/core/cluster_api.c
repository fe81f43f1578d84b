#include "cli/core/cluster_api.h"

#include <stdio.h>

#include "base/alloc.h"
#include "cli/core/api.h"
#include "cli/core/ask.h"
#include "cli/core/served.h"

char *cluster_local_node(const struct cli *c)
{
    autojson json_t *info = NULL;
    struct err ignored = {0};
    return api_daemon(c, &info, &ignored) < 0 ? NULL : xstrdup(json_get_str(info, "node", NULL));
}

int cluster_list_kernels(const struct cli *c, json_t **ret, struct err *e)
{
    autofree char *node = cluster_local_node(c);
    autojson json_t *response = NULL;
    struct err why = {0};
    if (node && api_call(c, "GET", "reitos/api/kernels", NULL, &response, &why) == 0) {
        *ret = json_incref(json_object_get(response, "kernels"));
        return 0;
    }
    if (node)
        fprintf(stderr, "reitos %s: kernels on other nodes are omitted: %s\n", c->command->name,
                why.msg);
    return ask_kernels(c, ret, e);
}

static int query_kernel(const struct cli *c, const char *id, const json_t *query, json_t **ret,
                        struct err *e)
{
    autofree char *path = xasprintf("reitos/api/kernels/%s/versions", id);
    return api_call(c, "POST", path, query, ret, e);
}

static int query_notebook(const struct cli *c, const char *notebook, const json_t *query,
                          json_t **ret, struct err *e)
{
    autobuf struct buf path = BUF_INIT(BUF_DEFAULT_MAX);
    buf_add(&path, "reitos/api/versions?notebook=");
    for (const char *byte = notebook; *byte; byte++)
        buf_add(&path, "%%%02X", (unsigned char)*byte);
    return api_call(c, "POST", buf_str(&path), query, ret, e);
}

int cluster_query_versions(const struct cli *c, const char *target, const json_t *query,
                           json_t **ret, struct err *e)
{
    autojson json_t *response = NULL;
    int rc = api_call(c, "GET", "reitos/api/kernels", NULL, &response, e);
    if (rc < 0)
        return rc;
    const json_t *kernels = json_object_get(response, "kernels");
    const json_t *match = NULL;
    rc = access(target, F_OK) == 0 ? ERR_NOT_FOUND : ask_pick(kernels, target, &match, e);
    if (rc != ERR_NOT_FOUND)
        return rc < 0 ? rc : query_kernel(c, json_get_str(match, "id", ""), query, ret, e);

    struct served notebook;
    served_find(c, target, &notebook);
    /* Only the kernel knows the head after a checkout, but a new kernel has no versions yet. */
    const char *kernel = served_kernel(kernels, notebook.path);
    if (kernel)
        rc = query_kernel(c, kernel, query, ret, e);
    if (rc == ERR_NOT_FOUND)
        rc = query_notebook(c, notebook.path ? notebook.path : notebook.file, query, ret, e);
    if (rc == ERR_NOT_FOUND && !notebook.path && notebook.root)
        err_set(e, rc, "%s is neither a kernel nor a notebook in the served folder, %s", target,
                notebook.root);
    served_free(&notebook);
    return rc;
}
