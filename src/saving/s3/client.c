#include "s3/client.h"

#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/sys.h"
#include "s3/credentials.h"
#include "s3/endpoint.h"
#include "s3/failure.h"
#include "wire/httpc_signed.h"

#define ATTEMPTS 6
#define CONNECT_ATTEMPTS 2 /* a server that is down must not delay a start */
#define FIRST_PAUSE_MS 100
#define POLL_MS 10
#define CANCEL_MS 1000
#define REQUEST_MS (15 * 60 * 1000)
#define IDLE_SESSIONS_MAX 12
#define RENEW_US ((int64_t)5 * 60 * 1000000) /* before keys expire */
#define RELOAD_US 3000000                    /* between two reads of the keys */
#define RESPONSE_HEADERS_MAX ((size_t)1 << 20)
#define ERROR_BODY_MAX ((size_t)64 << 10)

struct s3 {
    char *bucket;
    _Atomic bool is_cancelled, needs_bare_etags;
    _Atomic int64_t progress_us;
    _Atomic int transfers;

    pthread_mutex_t settings_lock; /* held while a credential_process runs */
    struct endpoint endpoint;      /* once loaded, only its region changes */
    bool has_endpoint;
    struct credentials keys;
    bool are_keys_refused;
    int64_t loaded_us; /* monotonic; 0: never */
    struct err load_error;

    pthread_mutex_t sessions_lock;
    struct httpc_session *idle[IDLE_SESSIONS_MAX];
    size_t idle_count;
};

struct s3 *s3_new(const char *bucket)
{
    struct s3 *c = xcalloc(1, sizeof *c);
    c->bucket = xstrdup(bucket);
    pthread_mutex_init(&c->settings_lock, NULL);
    pthread_mutex_init(&c->sessions_lock, NULL);
    return c;
}

static void close_sessions(struct s3 *c)
{
    pthread_mutex_lock(&c->sessions_lock);
    while (c->idle_count)
        httpc_session_close(c->idle[--c->idle_count]);
    pthread_mutex_unlock(&c->sessions_lock);
}

void s3_free(struct s3 *c)
{
    close_sessions(c);
    endpoint_free(&c->endpoint);
    credentials_free(&c->keys);
    pthread_mutex_destroy(&c->settings_lock);
    pthread_mutex_destroy(&c->sessions_lock);
    free(c->bucket);
    free(c);
}

void s3_cancel(struct s3 *c)
{
    c->is_cancelled = true;
    for (int waited_ms = 0; c->transfers && waited_ms < CANCEL_MS; waited_ms += POLL_MS)
        poll(NULL, 0, POLL_MS);
    close_sessions(c);
}

int64_t s3_progress_us(const struct s3 *c)
{
    return c->progress_us;
}

bool s3_needs_bare_etags(const struct s3 *c)
{
    return c->needs_bare_etags;
}

void s3_set_bare_etags(struct s3 *c, bool are_needed)
{
    c->needs_bare_etags = are_needed;
}

struct httpc_response s3_response(size_t max)
{
    return (struct httpc_response){.body = BUF_INIT(max > ERROR_BODY_MAX ? max : ERROR_BODY_MAX),
                                   .headers = BUF_INIT(RESPONSE_HEADERS_MAX)};
}

void s3_response_free(struct httpc_response *r)
{
    buf_free(&r->body);
    buf_free(&r->headers);
}

/* ---- settings, with their lock held ---- */

static bool expire_within(const struct credentials *keys, int64_t us)
{
    return keys->expires_us && keys->expires_us - us <= sys.wall_us();
}

static bool should_load(const struct s3 *c)
{
    if (c->loaded_us && sys.mono_us() - c->loaded_us < RELOAD_US)
        return false;
    if (!c->keys.key_id || c->are_keys_refused || expire_within(&c->keys, 0))
        return true;
    /* A process may return the same keys until shortly before they expire. */
    return expire_within(&c->keys, RENEW_US) && sys.mono_us() - c->loaded_us > RENEW_US / 10;
}

/* The endpoint is read until it has been used: the mirror must not move while it is open. */
static int load(struct s3 *c, struct err *e)
{
    autoprofile struct profile profile = {0};
    struct credentials keys;
    int rc = profile_load(&profile, e);
    if (rc == 0)
        rc = credentials_load(&profile, &keys, e);
    if (rc != 0)
        return rc;
    if (!c->has_endpoint)
        rc = endpoint_load(&profile, c->bucket, &c->endpoint, e);
    if (rc < 0) {
        credentials_free(&keys);
        return rc;
    }
    c->has_endpoint = true;
    credentials_free(&c->keys);
    c->keys = keys;
    c->are_keys_refused = false;
    return 0;
}

static int update_settings(struct s3 *c, struct err *e)
{
    if (should_load(c)) {
        c->load_error.code = load(c, &c->load_error);
        c->loaded_us = sys.mono_us();
    }
    bool are_usable = c->keys.key_id && !c->are_keys_refused && !expire_within(&c->keys, 0);
    if (c->load_error.code && !are_usable)
        return err_set(e, c->load_error.code, "%s", c->load_error.msg);
    return 0;
}

/* ---- one attempt ---- */

struct attempt {
    struct endpoint endpoint; /* its strings are the client's */
    struct credentials keys;
    enum remedy remedy;
};

static int take_session(struct s3 *c, struct httpc_session **ret, struct err *e)
{
    pthread_mutex_lock(&c->sessions_lock);
    *ret = c->idle_count ? c->idle[--c->idle_count] : NULL;
    pthread_mutex_unlock(&c->sessions_lock);
    return *ret ? 0 : httpc_session_open(ret, e);
}

static void release_session(struct s3 *c, struct httpc_session *session)
{
    pthread_mutex_lock(&c->sessions_lock);
    if (session && c->idle_count < IDLE_SESSIONS_MAX)
        c->idle[c->idle_count++] = STEAL(session);
    pthread_mutex_unlock(&c->sessions_lock);
    httpc_session_close(session);
}

static bool on_poll(void *arg, bool has_progressed)
{
    struct s3 *c = arg;
    if (has_progressed)
        c->progress_us = sys.mono_us();
    return !c->is_cancelled;
}

static int transfer(struct s3 *c, const struct s3_request *q, const struct attempt *a,
                    struct httpc_response *r, struct err *e)
{
    char digest[SHA256_HEX];
    const void *body = q->body.len ? q->body.data : "";
    bool has_body = !strcmp(q->method, "PUT") || !strcmp(q->method, "POST");
    sha256_hex(body, q->body.len, digest);
    autofree char *url = endpoint_url(&a->endpoint, c->bucket, q->key, q->query);
    autofree char *hash = xasprintf("x-amz-content-sha256: %s", digest);
    autofree char *token =
        xasprintf("x-amz-security-token: %s", a->keys.token ? a->keys.token : "");
    const char *headers[S3_HEADERS_MAX + 4] = {hash};
    size_t n = 1;
    if (a->keys.token)
        headers[n++] = token;
    if (has_body) /* libcurl's default is a form, which S3 refuses */
        headers[n++] = "Content-Type: application/octet-stream";
    for (size_t i = 0; i < S3_HEADERS_MAX; i++)
        if (q->headers[i])
            headers[n++] = q->headers[i];
    struct httpc_signed request = {
        .request = {.method = q->method,
                    .url = url,
                    .headers = headers,
                    .body = has_body ? body : NULL,
                    .body_len = q->body.len,
                    .timeout_ms = REQUEST_MS,
                    .tls = &(struct httpc_tls){.ca = a->endpoint.ca_bundle}},
        .service = "s3",
        .region = a->endpoint.region,
        .key_id = a->keys.key_id,
        .secret = a->keys.secret,
        .on_poll = on_poll,
        .arg = c};
    struct httpc_session *session = NULL;
    int rc = take_session(c, &session, e);
    if (rc == 0)
        rc = httpc_session_call(session, &request, r, e);
    release_session(c, session);
    crypto_release_thread();
    return rc;
}

/* Translates an error of httpc_session_call(). */
static int report_transport(struct attempt *a, int number, int rc, struct err *e)
{
    autofree char *server = endpoint_server(&a->endpoint);
    struct err why = *e;
    if (rc == ERR_GONE || rc == ERR_UNSUPPORTED || rc == ERR_MEMORY)
        return rc;
    if (rc == ERR_DENIED)
        return err_set(e, rc, "cannot verify %s (%s); name its authority in AWS_CA_BUNDLE", server,
                       why.msg);
    if (rc == ERR_TOO_LARGE)
        return err_set(e, ERR_PROTOCOL, "%s sent more than was requested", server);
    if (rc == ERR_IO || (rc == ERR_UNAVAILABLE && number < CONNECT_ATTEMPTS))
        a->remedy = REMEDY_REPEAT;
    return err_set(e, ERR_TIMEOUT, "cannot reach %s (%s)", server, why.msg);
}

/* Returns whether the client now has other keys or another region than the attempt. */
static bool adapt(struct s3 *c, const struct attempt *a, const struct httpc_response *r)
{
    autofree char *region = failure_region(r);
    bool has_changed = false;
    pthread_mutex_lock(&c->settings_lock);
    if (region && endpoint_set_region(&c->endpoint, region))
        has_changed = strcmp(region, a->endpoint.region) != 0;
    if (a->remedy == REMEDY_RENEW_KEYS) {
        c->are_keys_refused = true;
        if (update_settings(c, NULL) == 0)
            has_changed |= !credentials_equal(&c->keys, &a->keys);
    }
    pthread_mutex_unlock(&c->settings_lock);
    return has_changed;
}

static int attempt_call(struct s3 *c, const struct s3_request *q, int number,
                        struct httpc_response *r, bool *ret_repeats, struct err *e)
{
    r->status = 0;
    pthread_mutex_lock(&c->settings_lock);
    int rc = update_settings(c, e);
    struct attempt a = {.endpoint = c->endpoint, .keys = credentials_copy(&c->keys)};
    pthread_mutex_unlock(&c->settings_lock);
    if (rc == 0) {
        c->transfers++;
        rc = c->is_cancelled ? err_set(e, ERR_GONE, "the mirror is closed")
                             : transfer(c, q, &a, r, e);
        c->transfers--;
        if (rc < 0)
            rc = report_transport(&a, number, rc, e);
        else if ((rc = failure_of(r, q->result, &a.keys, &a.remedy, e)) < 0 && adapt(c, &a, r))
            a.remedy = REMEDY_REPEAT;
    }
    *ret_repeats = a.remedy == REMEDY_REPEAT;
    credentials_free(&a.keys);
    return rc;
}

/* Between half and all of the full pause, so that several machines do not return together. */
static void back_off(const struct s3 *c, int number)
{
    uint16_t chance;
    sys.random(&chance, sizeof chance);
    int half_ms = FIRST_PAUSE_MS << (number - 1) >> 1;
    for (int ms = half_ms + chance % half_ms; ms > 0 && !c->is_cancelled; ms -= POLL_MS)
        poll(NULL, 0, POLL_MS);
}

int s3_call(struct s3 *c, const struct s3_request *q, struct httpc_response *r, struct err *e)
{
    for (int number = 1;; number++) {
        struct err why = {0};
        bool repeats;
        int rc = attempt_call(c, q, number, r, &repeats, &why);
        if (rc == 0)
            return 0;
        if (!repeats || number == ATTEMPTS)
            return err_set(e, rc, "s3://%s: %s", c->bucket, why.msg);
        back_off(c, number);
    }
}
