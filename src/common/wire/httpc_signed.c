#include "wire/httpc_signed.h"

#include <assert.h>
#include <string.h>
#include <sys/socket.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "wire/httpc_own.h"
#include "wire/sigv4.h"

/* By number, because the headers of the build may be older than the library that is loaded. */
#define OPTION_UPLOAD_BUFFERSIZE ((CURLoption)280)
#define TRANSFER_BYTES (512L << 10)
#define POLL_MS 100

struct httpc_session {
    CURLM *multi; /* owns the connection */
};

int httpc_session_open(struct httpc_session **ret, struct err *e)
{
    int rc = curl_load(e);
    if (rc < 0)
        return rc;
    CURLM *multi = curl.multi_init();
    if (!multi)
        return err_set(e, ERR_MEMORY, "out of memory for an HTTP request");
    *ret = xmalloc(sizeof **ret);
    (*ret)->multi = multi;
    return 0;
}

void httpc_session_close(struct httpc_session *s)
{
    if (s)
        curl.multi_cleanup(s->multi);
    free(s);
}

static size_t on_bytes(char *data, size_t size, size_t n, void *arg)
{
    return buf_append(arg, data, size * n) < 0 ? 0 : size * n;
}

/* libcurl's own sockets would be inherited by kernels. */
static curl_socket_t open_socket(void *arg, curlsocktype purpose, struct curl_sockaddr *address)
{
    (void)arg, (void)purpose;
    return socket(address->family, address->socktype | SOCK_CLOEXEC, address->protocol);
}

static int prepare_signed(struct httpc_easy *h, const struct httpc_signed *q, struct err *e)
{
    struct sigv4 signature = sigv4_sign(q, sys.wall_us());
    const char *headers[SIGV4_HEADERS_MAX + 4] = {signature.host, signature.date,
                                                  signature.authorization};
    for (size_t i = 0; q->request.headers[i]; i++)
        headers[3 + i] = q->request.headers[i];
    struct httpc_request request = q->request;
    request.headers = headers;
    int rc = httpc_prepare(h, &request, 0, e);
    sigv4_free(&signature);
    return rc;
}

static void set_options(CURL *c, struct httpc_response *r)
{
    curl.easy_setopt(c, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    curl.easy_setopt(c, CURLOPT_OPENSOCKETFUNCTION, open_socket);
    curl.easy_setopt(c, CURLOPT_BUFFERSIZE, TRANSFER_BYTES);
    curl.easy_setopt(c, OPTION_UPLOAD_BUFFERSIZE, TRANSFER_BYTES);
    curl.easy_setopt(c, CURLOPT_WRITEDATA, &r->body);
    curl.easy_setopt(c, CURLOPT_HEADERFUNCTION, on_bytes);
    curl.easy_setopt(c, CURLOPT_HEADERDATA, &r->headers);
}

static uint64_t count_bytes(CURL *c, const struct httpc_response *r)
{
    curl_off_t sent = 0;
    curl.easy_getinfo(c, CURLINFO_SIZE_UPLOAD_T, &sent);
    return (uint64_t)sent + r->headers.len + r->body.len;
}

static CURLcode transfer(CURLM *multi, CURL *c, const struct httpc_signed *q,
                         const struct httpc_response *r)
{
    uint64_t bytes = 0;
    for (int64_t progress_us = sys.mono_us(); sys.mono_us() - progress_us < HTTPC_STALL_US;) {
        int count;
        if (curl.multi_perform(multi, &count) != CURLM_OK)
            return CURLE_OUT_OF_MEMORY;
        uint64_t before = bytes;
        bytes = count_bytes(c, r);
        if (bytes != before)
            progress_us = sys.mono_us();
        bool continues = q->on_poll(q->arg, bytes != before);
        const CURLMsg *message = curl.multi_info_read(multi, &count);
        if (message)
            return message->data.result;
        if (!continues)
            return CURLE_ABORTED_BY_CALLBACK;
        if (curl.multi_wait(multi, NULL, 0, POLL_MS, NULL) != CURLM_OK)
            return CURLE_OUT_OF_MEMORY;
    }
    return CURLE_OPERATION_TIMEDOUT;
}

static int report_failure(struct httpc_easy *h, CURLcode result, struct err *e)
{
    if (result == CURLE_ABORTED_BY_CALLBACK)
        return err_set(e, ERR_GONE, "the request was cancelled");
    if (result == CURLE_PEER_FAILED_VERIFICATION || result == CURLE_SSL_CACERT_BADFILE)
        return err_set(e, ERR_DENIED, "%s", curl.easy_strerror(result));
    return err_set(e, httpc_outcome(h, result, NULL), "%s", curl.easy_strerror(result));
}

int httpc_session_call(struct httpc_session *s, const struct httpc_signed *q,
                       struct httpc_response *r, struct err *e)
{
    struct httpc_easy h;
    buf_clear(&r->body);
    buf_clear(&r->headers);
    r->status = 0;
    int rc = prepare_signed(&h, q, e);
    if (rc < 0)
        return rc;
    /* With "Expect", which other requests leave out, a server can refuse a large body early. */
    assert(!strcmp(h.headers->data, "Expect:"));
    curl.easy_setopt(h.curl, CURLOPT_HTTPHEADER, h.headers->next);
    set_options(h.curl, r);
    if (curl.multi_add_handle(s->multi, h.curl) != CURLM_OK)
        rc = err_set(e, ERR_MEMORY, "out of memory for an HTTP request");
    if (rc == 0) {
        CURLcode result = transfer(s->multi, h.curl, q, r);
        rc = result == CURLE_OK ? httpc_outcome(&h, result, e) : report_failure(&h, result, e);
        curl.multi_remove_handle(s->multi, h.curl);
        r->status = h.r.status;
    }
    httpc_done(&h);
    return rc;
}
