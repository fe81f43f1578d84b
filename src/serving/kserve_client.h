/* The transport to KServe v2 servers over HTTP. Uses no proxy and follows no redirect, so load goes
 * only to the URLs given. Loop thread only. */
#ifndef REITOS_SERVING_KSERVE_CLIENT_H
#define REITOS_SERVING_KSERVE_CLIENT_H

#include "serving/kserve.h"
#include "serving/loadgen.h"

#define KSERVE_HEADERS_MAX 8

enum kserve_encoding { KSERVE_AUTO, KSERVE_JSON, KSERVE_BINARY };

struct kserve_options {
    const char *headers[KSERVE_HEADERS_MAX + 1]; /* "Name: value"; borrowed; NULL-terminated */
    enum kserve_encoding encoding;               /* of synthetic requests */
    unsigned batch;
    int timeout_ms;
};

struct transport *kserve_client_open(uv_loop_t *loop, const struct kserve_options *options);
/* Reads the model's metadata (blocking) and prepares its request, from `input_path` unless that is
 * NULL. Returns the number of inferences in the request, or an error. */
int kserve_client_add_model(struct transport *t, unsigned device, unsigned model,
                            const struct kserve_url *url, const char *input_path,
                            struct err *e) WARN_UNUSED;
/* Each request in flight holds a copy of its body. Returns how many fit in 1 GiB. */
size_t kserve_client_in_flight_limit(struct transport *t);

#endif
