/* Shared by httpc.c, httpc_loop.c and httpc_signed.c: a request as libcurl wants it. */
#ifndef REITOS_WIRE_HTTPC_OWN_H
#define REITOS_WIRE_HTTPC_OWN_H

#include <curl/curl.h>
#include <stddef.h>

#include "wire/httpc.h"

struct httpc_easy {
    CURL *curl;
    struct curl_slist *headers;
    char *url; /* for messages: without its query */
    char why[CURL_ERROR_SIZE];
    struct httpc_response r;
};

/* libcurl's functions without their first word. It is loaded with the first request: with what it
 * brings along, a daemon that never asks anybody would be a quarter larger. */
/* clang-format off */
#define CURL_CALLS(X) \
    X(global_init) X(easy_init) X(easy_cleanup) X(easy_setopt) X(easy_getinfo) X(easy_perform) \
    X(easy_strerror) X(slist_append) X(slist_free_all) X(multi_init) X(multi_cleanup) \
    X(multi_setopt) X(multi_assign) X(multi_add_handle) X(multi_remove_handle) \
    X(multi_info_read) X(multi_socket_action) X(multi_perform) X(multi_wait)
/* clang-format on */

struct curl_calls {
#define X(name) __typeof__(&curl_##name) name;
    CURL_CALLS(X)
#undef X
};
extern struct curl_calls curl;            /* after curl_load() */
int curl_load(struct err *e) WARN_UNUSED; /* any thread; ERR_UNSUPPORTED: it is not installed */

/* Everything but the body of `q` is copied; that is when `copy` is set. ERR_MEMORY. */
int httpc_prepare(struct httpc_easy *h, const struct httpc_request *q, int copy,
                  struct err *e) WARN_UNUSED;
/* After the transfer: fills h->r.status, or gives the error. */
int httpc_outcome(struct httpc_easy *h, CURLcode rc, struct err *e) WARN_UNUSED;
void httpc_done(struct httpc_easy *h); /* the body, too, unless it was taken */

#endif
