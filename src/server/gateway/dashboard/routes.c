/* Serves the dashboard's files, which scripts/web.sh builds. */
#include "base/alloc.h"
#include "base/config/installed.h"
#include "gateway/dashboard/dashboard.h"
#include "gateway/kernels/kernels.h"
#include "http/static.h"

static void serve_asset(struct http_req *r, const char *name)
{
    autofree char *path = NULL;
    struct fs_root root;
    if (installed_find("web/dashboard", &path, NULL) < 0 || fs_root_open(path, &root, NULL) < 0) {
        http_reply_status(r, 404, "the dashboard is not installed; run `make build`");
        return;
    }
    static_serve(r, &root, name);
    fs_root_close(&root);
}

static void get_page(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)p;
    (void)gw;
    serve_asset(r, "index.html");
}

/* The page's URLs are relative, so that it works behind a proxy. They assume no final slash. */
static void redirect_to_page(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)gw, (void)p;
    http_redirect(r, "../reitos");
}

static void get_asset(struct gw *gw, struct http_req *r, const char *const *p)
{
    (void)gw;
    serve_asset(r, p[0]);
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
    {METHOD(GET), "reitos/api/auto-continue", dashboard_get_auto_continue, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/auto-continue", dashboard_post_auto_continue, NULL, 0},
    {METHOD(GET), "reitos/api/admin/{}", dashboard_get_admin, NULL, ROUTE_NO_ACTIVITY},
    {METHOD(POST), "reitos/api/admin", dashboard_post_admin, NULL, 0},
    {METHOD(DELETE), "reitos/api/kernels/{}", stop_kernel, NULL, 0},
    {0},
};
