#include "daemon/notebook_moves.h"

#include <limits.h>
#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "gateway/kernels/kernels.h"
#include "history/lineage.h"

#define ANNOTATE_MS 5000

static bool is_absolute_path(const char *path)
{
    return path[0] == '/' && path[1] && strlen(path) < PATH_MAX;
}

static void rename_in_kernels(struct gw *gw, const char *from, const char *to)
{
    size_t length = strlen(from);
    list_foreach_entry(const struct kernel, k, kernels_list(gw), link) {
        json_t *annotation = json_object_get(k->model, "annotation");
        const char *path = json_get_str(annotation, "notebook", "");
        if (!k->host->shim || strncmp(path, from, length) != 0 ||
            (path[length] && path[length] != '/'))
            continue;
        autojson json_t *renamed = json_sprintf("%s%s", to, path + length);
        json_t *changed = json_copy(annotation);
        json_object_set(changed, "notebook", renamed);
        json_object_set(changed, "path", renamed);
        shimc_call(k->host->shim,
                   json_pack("{s:s,s:s,s:o}", "op", "annotate", "k", k->id, "annotation", changed),
                   ANNOTATE_MS, NULL, NULL);
    }
}

static void reply_done(void *request)
{
    http_reply_json(request, 204, NULL);
}

static void post_move(struct gw *gw, struct http_req *r, const char *const *params)
{
    (void)params;
    struct err e = {0};
    autojson json_t *body = NULL;
    if (http_body_json(r, &body, &e) < 0) {
        http_reply_err(r, &e);
        return;
    }
    const char *from = json_get_str(body, "from", ""), *to = json_get_str(body, "to", "");
    bool deleted = json_is_null(json_object_get(body, "to"));
    if (!is_absolute_path(from) || (!deleted && !is_absolute_path(to))) {
        http_reply_status(r, 400, "from must be an absolute path, and to an absolute path or null");
    } else if (deleted) {
        lineage_deleted(gw->lineages, from, reply_done, r);
    } else {
        if (strcmp(from, to) != 0) {
            lineage_renamed(gw->lineages, from, to);
            rename_in_kernels(gw, from, to);
        }
        reply_done(r);
    }
}

static void post_share(struct gw *gw, struct http_req *r, const char *const *params)
{
    struct err e = {0};
    autojson json_t *body = NULL;
    if (http_body_json(r, &body, &e) < 0) {
        http_reply_err(r, &e);
        return;
    }
    const char *path = json_get_str(body, "path", "");
    if (!is_absolute_path(path)) {
        http_reply_status(r, 400, "path must be absolute");
    } else if (!kernels_find(gw, params[0])) {
        http_reply_status(r, 404, "no such kernel");
    } else {
        lineage_shared(gw->lineages, params[0], path);
        reply_done(r);
    }
}

const struct route notebook_moves_routes[] = {
    {METHOD(POST), "reitos/api/kernels/{}/notebooks", post_share, NULL, 0},
    {METHOD(POST), "reitos/api/notebook-moves", post_move, NULL, 0},
    {0},
};
