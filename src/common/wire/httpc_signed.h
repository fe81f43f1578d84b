/* Blocking HTTP requests that are signed with AWS Signature Version 4, on a connection that is
 * kept open. A session belongs to one thread at a time.
 */
#ifndef REITOS_WIRE_HTTPC_SIGNED_H
#define REITOS_WIRE_HTTPC_SIGNED_H

#include <stdbool.h>

#include "wire/httpc.h"

#define HTTPC_STALL_US 20000000 /* without a byte in either direction */

struct httpc_signed {
    /* The path and query are signed as they are, so both must be in canonical form. The headers
     * include x-amz-content-sha256. `max_body` is ignored. */
    struct httpc_request request;
    const char *service, *region, *key_id, *secret;
    /* Called at least ten times a second. Returns false to cancel. */
    bool (*on_poll)(void *arg, bool has_progressed);
    void *arg;
};

struct httpc_session;
/* ERR_UNSUPPORTED: libcurl is missing. */
int httpc_session_open(struct httpc_session **ret, struct err *e) WARN_UNUSED;
void httpc_session_close(struct httpc_session *s); /* NULL-safe */
/* Replaces the contents of `r`, whose buffers the caller has initialized. Errors are those of
 * httpc_call(), ERR_DENIED for a certificate, and ERR_GONE if cancelled. A message holds no part of
 * the request. */
int httpc_session_call(struct httpc_session *s, const struct httpc_signed *q,
                       struct httpc_response *r, struct err *e) WARN_UNUSED;

#endif
