/* Serves the dashboard's files, which scripts/web.sh builds. */
#include <string.h>

#include "base/alloc.h"
#include "gateway/dashboard/dashboard.h"
#include "gateway/kernels/kernels.h"
#include "http/static.h"

static void serve_asset(const struct gw *gw, struct http_req *r, const char *name)
{
    static const char *const folders[] = {"web/dashboard", "../share/reitos/dashboard"};
    const char *slash = strrchr(gw->shim_program, '/');
    for (size_t i = 0; slash && i < COUNTOF(folders); i++) {
        autofree char *path =
            xasprintf("%.*s/%s", (int)(slash - gw->shim_program), gw->shim_program, folders[i]);
        struct fs_root root;
        if (fs_root_open(path, &root, NULL) < 0)
            continue;
        static_serve(r, &root, name);
        fs_root_close(&root);
        return;
    }
    http_reply_status(r, 404, "the dashboard is not installed; run `make build`");
}

static void get_page(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    serve_asset(gw, r, "index.html");
}

/* The page's URLs are relative, so that it works behind a proxy. They assume no final slash. */
static void redirect_to_page(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)gw, (void)p;
    http_redirect(r, "../reitos");
}

static void get_asset(struct gw *gw, struct http_req *r, const char *const *p)
{
    serve_asset(gw, r, p[0]);
}

/* Under Jupyter Server, only paths below /reitos reach this daemon. */
static void stop_kernel(struct gw *gw, struct http_req *r, const char *const *p)
{
    kernels_op(gw, r, "stop", p[0], 204);
}

const struct route dashboard_routes[] = {
    {METHOD(GET), "reitos", get_page, NULL, ROUTE_PAGE | ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/", redirect_to_page, NULL, ROUTE_PAGE | ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/static/{}", get_asset, NULL, ROUTE_PUBLIC | ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/overview", dashboard_get_overview, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/savings", dashboard_get_savings, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(GET), "reitos/api/kernels/{}/status", dashboard_get_kernel_status, NULL,
     ROUTE_NO_ACTIVITY},
    {METHOD(DELETE), "reitos/api/kernels/{}", stop_kernel, NULL, 0},
    {0, NULL, NULL, NULL, 0},
};
