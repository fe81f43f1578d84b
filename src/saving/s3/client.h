/* Signed requests to one bucket.
 *
 * The first request reads the endpoint and the keys. Keys are read again before they expire, and
 * when the server refuses them. A request that is throttled, cut off or answered with a server
 * error is repeated after growing pauses, for about three seconds in all. A refusal that names
 * another region is repeated there; a redirect's own address is never followed.
 *
 * Calls block. Any thread, and several at once. Errors:
 *   ERR_NOT_FOUND    the server said that the object or upload does not exist
 *   ERR_EXISTS       a condition failed, perhaps because an earlier attempt succeeded
 *   ERR_TIMEOUT      the server is unreachable, silent or failing
 *   ERR_GONE         after s3_cancel()
 *   ERR_FULL, ERR_DENIED, ERR_CONFIG, ERR_UNSUPPORTED, ERR_PROTOCOL, ERR_MEMORY
 * Messages name the bucket but not the object, so a lasting failure keeps its wording. Only
 * the server's own text, which follows S3_SERVER_SAYS, may vary.
 */
#ifndef REITOS_S3_CLIENT_H
#define REITOS_S3_CLIENT_H

#include <stdbool.h>

#include "wire/httpc.h"

#define S3_SERVER_SAYS "; the server says: "
#define S3_HEADERS_MAX 2
#define S3_XML_MAX ((size_t)16 << 20)

struct s3_request {
    const char *method;
    const char *key;                     /* "" for the bucket itself */
    const char *const *query;            /* as for endpoint_url(); may be NULL */
    const char *headers[S3_HEADERS_MAX]; /* "Name: value"; each may be NULL */
    struct slice body;
    const char *result; /* names for xml_result(); NULL if a successful response is not XML */
};

struct s3;
struct s3 *s3_new(const char *bucket); /* does no I/O */
void s3_free(struct s3 *c);            /* no call may be running */
/* Makes running and later calls fail. Waits up to a second for their transfers to stop, so that no
 * thread is inside OpenSSL when the process exits. */
void s3_cancel(struct s3 *c);
int64_t s3_progress_us(const struct s3 *c); /* monotonic; when bytes last moved */
/* Whether If-Match must give an ETag without its quotes, as s3_probe_conditions() has found. */
bool s3_needs_bare_etags(const struct s3 *c);
void s3_set_bare_etags(struct s3 *c, bool are_needed);

/* Empty, for a body of up to `max` bytes. It can be used for several calls. */
struct httpc_response s3_response(size_t max);
void s3_response_free(struct httpc_response *r);
#define autoresponse __attribute__((cleanup(s3_response_free)))

/* `r` also holds the last response after an error, or has the status 0. */
int s3_call(struct s3 *c, const struct s3_request *q, struct httpc_response *r,
            struct err *e) WARN_UNUSED;

#endif
