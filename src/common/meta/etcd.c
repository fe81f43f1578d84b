/* Control records in etcd, over the JSON gateway of its version 3 interface. Bytes are base64
 * there, and 64-bit numbers text.
 *
 * A request that got no answer goes to the next member, until the operation times out. Whether a
 * write has happened is not known then; since every attempt carries the same conditions, at most
 * one of them does. When a later attempt finds its conditions broken, it reads the keys in the same
 * step: if they are what was to be written, it was an earlier attempt that did it.
 */
#include "meta/etcd_own.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"

#define OP_MS 6000
#define FIRST_MS 250    /* of an attempt, at least: a member on a lost host never answers */
#define ATTEMPT_MS 1200 /* of a first one: a member whose leader is gone is silent for seconds */
#define REST_US 2000000 /* until a silent member is asked again, where there are others */
#define PAUSE_MS 50
#define LOGIN_RETRY_US 500000 /* after a refusal: checking a password is expensive for etcd */
#define RUNNING_MAX 16
#define WINDOW 64 /* operations that are looked at for one that may begin */
#define PAGE 1000 /* records of one answer */

enum { GRPC_CANCELLED = 1, GRPC_UNKNOWN = 2, GRPC_DEADLINE_EXCEEDED = 4, GRPC_UNAVAILABLE = 14 };

struct op {
    struct list link;
    struct etcd *m;
    char *key; /* of a get */
    int prefix;
    uint64_t *revision;          /* of a get, may be NULL */
    uint64_t at;                 /* revision that all pages are of */
    struct meta_change *changes; /* of a write */
    size_t nchanges;
    meta_cb cb;
    void *arg;
    int running, rc;
    int doubt;  /* an attempt may have written */
    int silent; /* attempts that were waited for in vain */
    int64_t until_us, asked_us;
    size_t member;   /* that was asked last */
    bool logging_in; /* the current attempt requests a token */
    uint64_t token_generation;
    struct loop_timer *pause;
    struct meta_kv *kv;
    size_t nkv;
};

/* ---- etcd's JSON ---- */

uint64_t etcd_number(const json_t *o, const char *key)
{
    return strtoull(json_get_str(o, key, "0"), NULL, 10);
}

json_t *etcd_bytes(const void *data, size_t len)
{
    autobuf struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    if (base64_encode(data, len, &b) < 0)
        abort(); /* values have a maximum */
    return json_string(buf_str(&b));
}

json_t *etcd_text(const struct etcd *m, const char *key)
{
    autofree char *whole = xasprintf("%s%s", m->prefix, key);
    return etcd_bytes(whole, strlen(whole));
}

json_t *etcd_end(const struct etcd *m, const char *prefix)
{
    autofree char *whole = xasprintf("%s%s", m->prefix, prefix);
    size_t n = strlen(whole);
    whole[n - 1]++; /* no byte of UTF-8 is 0xff */
    return etcd_bytes(whole, n);
}

int etcd_kv(const struct etcd *m, const json_t *from, int deleted, struct meta_kv *ret)
{
    const char *key = json_get_str(from, "key", ""), *value = json_get_str(from, "value", "");
    size_t skip = strlen(m->prefix);
    autobuf struct buf k = BUF_INIT(BUF_DEFAULT_MAX), v = BUF_INIT(BUF_DEFAULT_MAX);
    if (base64_decode(key, strlen(key), &k) < 0 || base64_decode(value, strlen(value), &v) < 0 ||
        k.len < skip)
        return ERR_PROTOCOL;
    *ret = (struct meta_kv){.key = xstrdup(buf_str(&k) + skip),
                            .len = v.len,
                            .revision = deleted ? 0 : etcd_number(from, "mod_revision")};
    if (!deleted)
        ret->value = v.len ? buf_steal(&v) : xcalloc(1, 1);
    return 0;
}

/* ---- members ---- */

static size_t next_member(const struct etcd *m, size_t member)
{
    int64_t now = sys.mono_us();
    for (size_t i = 1; i < m->nmembers; i++) {
        size_t next = (member + i) % m->nmembers;
        if (!m->silent_us[next] || now - m->silent_us[next] > REST_US)
            return next;
    }
    return (member + 1) % m->nmembers;
}

void etcd_leave(struct etcd *m, size_t member, const char *why)
{
    if (!m->base.trouble)
        log_warn("etcd is unavailable", "member", m->members[member], "reason", why, NULL);
    free(m->base.trouble);
    m->base.trouble = xasprintf("etcd: %s", why);
    if (m->at == member) /* else others that asked it have gone on already */
        m->at = next_member(m, member);
}

void etcd_well(struct etcd *m)
{
    if (m->base.trouble)
        log_info("etcd is available again", "member", m->members[m->at], NULL);
    free(m->base.trouble);
    m->base.trouble = NULL;
}

struct httpc_job *etcd_ask(struct etcd *m, const char *path, json_t *body, int timeout_ms,
                           httpc_cb cb, void (*more)(void *arg, struct buf *body), void *arg)
{
    /* a member that has lost the others is to say so, and not to wait for them */
    const char *const headers[] = {"Content-Type: application/json",
                                   "Grpc-Metadata-hasleader: true", m->login.header, NULL};
    autofree char *url = xasprintf("%s/v3/%s", m->members[m->at], path), *text = json_text(body);
    json_decref(body);
    struct httpc_request q = {.url = url,
                              .headers = headers,
                              .body = text,
                              .body_len = strlen(text),
                              .timeout_ms = timeout_ms,
                              .direct = 1,
                              .tls = &m->tls};
    return httpc_start(m->http, &q, cb, more, arg);
}

/* ---- the queue ---- */

static int within(const char *key, const char *other, int prefix)
{
    return prefix ? text_starts_with(key, other) : !strcmp(key, other);
}

static int changes_any(const struct op *w, const struct op *op)
{
    for (size_t i = 0; i < w->nchanges; i++) {
        if (op->key && within(w->changes[i].key, op->key, op->prefix))
            return 1;
        for (size_t k = 0; k < op->nchanges; k++)
            if (!strcmp(w->changes[i].key, op->changes[k].key))
                return 1;
    }
    return 0;
}

/* Whether nothing before it touches the same keys. */
static int may_begin(const struct op *op)
{
    list_foreach_entry(const struct op, before, &op->m->ops, link) {
        if (before == op)
            return 1;
        if (changes_any(before, op) || changes_any(op, before))
            return 0;
    }
    return 1;
}

static void attempt(struct op *op);

static void begin_more(struct etcd *m)
{
    int seen = 0;
    list_foreach_entry(struct op, op, &m->ops, link) {
        if (m->running >= RUNNING_MAX || ++seen > WINDOW)
            return;
        if (!op->running && may_begin(op)) {
            op->running = 1;
            op->until_us = sys.mono_us() + m->operation_timeout_ms * 1000LL;
            m->running++;
            attempt(op);
        }
    }
}

static void op_end(struct op *op, int rc)
{
    struct etcd *m = op->m;
    list_remove(&op->link);
    m->running--;
    if (rc == 0 && op->revision)
        *op->revision = op->at;
    if (op->cb)
        op->cb(op->arg, rc, rc == 0 ? op->kv : NULL, rc == 0 ? op->nkv : 0);
    loop_timer_stop(op->pause);
    meta_kv_free(op->kv, op->nkv);
    meta_changes_free(op->changes, op->nchanges);
    free(op->key);
    free(op);
    begin_more(m);
}

static void on_pause(void *arg)
{
    struct op *op = arg;
    op->pause = loop_timer_stop(op->pause);
    attempt(op);
}

static void on_login_wait(void *arg)
{
    struct op *op = arg;
    if (sys.mono_us() < op->until_us)
        on_pause(op);
    else
        op_end(op, op->doubt ? META_UNKNOWN : ERR_UNAVAILABLE);
}

/* Keeps a token that another operation has obtained since this one was sent. */
static void discard_token(const struct op *op)
{
    if (op->token_generation == op->m->login.generation)
        free(STEAL(op->m->login.header));
}

static void retry_later(struct op *op)
{
    if (sys.mono_us() < op->until_us) {
        op->pause = loop_timer_start(op->m->base.loop, PAUSE_MS, 0, on_pause, op);
        return;
    }
    discard_token(op); /* some versions answer a stale token by closing the connection */
    op_end(op, op->doubt ? META_UNKNOWN : ERR_UNAVAILABLE);
}

static void try_again(struct op *op, const char *why, int doubt)
{
    op->doubt |= doubt && op->changes && !op->logging_in;
    etcd_leave(op->m, op->member, why);
    retry_later(op);
}

/* ---- answers ---- */

static int add_kv(struct op *op, const json_t *from)
{
    op->kv = xrealloc(op->kv, (op->nkv + 1) * sizeof *op->kv);
    int rc = etcd_kv(op->m, from, 0, &op->kv[op->nkv]);
    op->nkv += rc == 0;
    return rc;
}

static void take_records(struct op *op, const json_t *answer)
{
    int rc = 0;
    op->at = op->at ? op->at : etcd_number(json_object_get(answer, "header"), "revision");
    json_foreach_item(kv, json_object_get(answer, "kvs")) {
        if (rc == 0)
            rc = add_kv(op, kv);
    }
    if (rc == 0 && json_get_bool(answer, "more", 0))
        attempt(op); /* from behind the last one */
    else
        op_end(op, rc);
}

/* The record of a write's i-th key, where its conditions did not hold; NULL: there is none. */
static const json_t *found_instead(const json_t *answer, size_t i)
{
    const json_t *response = json_array_get(json_object_get(answer, "responses"), i);
    return json_array_get(json_object_get(json_object_get(response, "response_range"), "kvs"), 0);
}

static void take_written(struct op *op, const json_t *answer)
{
    uint64_t now = etcd_number(json_object_get(answer, "header"), "revision");
    op->kv = xcalloc(op->nchanges + 1, sizeof *op->kv);
    for (size_t i = 0; i < op->nchanges; i++) {
        const json_t *earlier = found_instead(answer, i); /* an attempt before this one */
        uint64_t revision = earlier ? etcd_number(earlier, "mod_revision") : now;
        if (op->changes[i].value)
            op->kv[op->nkv++] =
                (struct meta_kv){.key = xstrdup(op->changes[i].key), .revision = revision};
    }
    op_end(op, 0);
}

/* The conditions did not hold. Whether that is since an earlier attempt has done the work. */
static int was_written(const struct op *op, const json_t *answer)
{
    int same = op->doubt;
    for (size_t i = 0; i < op->nchanges && same; i++) {
        const struct meta_change *c = &op->changes[i];
        const json_t *found = found_instead(answer, i);
        struct meta_kv kv = {0};
        if (found && etcd_kv(op->m, found, 0, &kv) < 0)
            return 0;
        same = !found == !c->value && kv.len == c->len &&
               (!found || !memcmp(kv.value, c->value, c->len));
        free((void *)(uintptr_t)kv.key);
        free((void *)(uintptr_t)kv.value);
    }
    return same;
}

/* gRPC's codes; what etcd says beside them. */
static int refusal(int code, const char *why)
{
    if (code == 8 && strstr(why, "space"))
        return ERR_FULL;
    if (code == 7 || code == 16 || strstr(why, "authentication is required"))
        return ERR_DENIED;
    return strstr(why, "too many operations") || strstr(why, "too large") ||
                   strstr(why, "larger than max")
               ? ERR_TOO_LARGE
               : ERR_PROTOCOL;
}

char *etcd_error_message(const struct httpc_response *r, const json_t *body)
{
    const char *message = json_get_str(body, "message", json_get_str(body, "error", NULL));
    if (message && strstr(message, "user name is empty"))
        return xstrdup("authentication is required; add user= and password-file= to --meta");
    if (message)
        return xstrdup(message);
    if (r->status == 404)
        return xstrdup("the JSON gateway is disabled; set enable-grpc-gateway to true");
    if (strstr(buf_str(&r->body), "CommonName"))
        return xstrdup("with authentication enabled, the client certificate must have no common "
                       "name; use user= and password-file= in --meta");
    return xasprintf("unexpected response with HTTP status %d", r->status);
}

bool etcd_error_is_transient(const json_t *body)
{
    int64_t code = json_get_int(body, "code", GRPC_UNAVAILABLE);
    return code == GRPC_UNAVAILABLE || code == GRPC_DEADLINE_EXCEEDED || code == GRPC_CANCELLED ||
           code == GRPC_UNKNOWN;
}

static void take_refusal(struct op *op, const json_t *answer, const struct httpc_response *r)
{
    struct etcd *m = op->m;
    autofree char *why = etcd_error_message(r, answer);
    if (m->login.user && etcd_token_rejected(why)) {
        discard_token(op);
        retry_later(op);
        return;
    }
    if (r->status >= 502 || etcd_error_is_transient(answer)) {
        try_again(op, why, 1);
        return;
    }
    int rc = op->logging_in ? ERR_DENIED : refusal((int)json_get_int(answer, "code", 0), why);
    if (op->logging_in)
        m->login.retry_us = sys.mono_us() + LOGIN_RETRY_US;
    if (rc == ERR_FULL) {
        etcd_well(m); /* it has a quorum, and still serves reads */
        etcd_set_full(m, why);
    } else if (rc == ERR_DENIED || etcd_is_probe(op->cb)) {
        etcd_leave(m, op->member, why); /* lasts until an operator acts, so it must be shown */
    } else {
        log_warn("etcd rejected a request", "reason", why, NULL);
    }
    op_end(op, rc == ERR_DENIED && op->doubt ? META_UNKNOWN : rc);
}

static void take_token(struct op *op, const json_t *answer)
{
    struct etcd_login *login = &op->m->login;
    assert(!login->header);
    login->header = etcd_token_header(answer);
    login->generation++;
    if (login->header)
        attempt(op);
    else
        try_again(op, "the login response has no token", 0);
}

static void answered(const struct op *op)
{
    int *took = &op->m->took_ms[!op->key], ms = (int)((sys.mono_us() - op->asked_us) / 1000);
    *took = ms > *took ? ms : *took - (*took - ms) / 8;
    op->m->silent_us[op->member] = 0;
    etcd_well(op->m);
    for (size_t i = 0; i < op->nchanges; i++)
        if (op->changes[i].value) /* a full etcd accepts deletions */
            etcd_set_full(op->m, NULL);
}

static void on_answer(void *arg, const struct err *e, struct httpc_response *r)
{
    struct op *op = arg;
    autojson json_t *answer = NULL;
    if (op->logging_in)
        op->m->login.pending = false;
    if (e && e->code == ERR_TIMEOUT) {
        op->silent++;
        op->m->silent_us[op->member] = sys.mono_us();
    }
    if (e) {
        try_again(op, e->msg, e->code != ERR_UNAVAILABLE);
        return;
    }
    int rc = json_parse(buf_str(&r->body), r->body.len, &answer, NULL);
    if (rc < 0 || r->status != 200) {
        take_refusal(op, answer, r);
        return;
    }
    if (op->logging_in) {
        take_token(op, answer);
        return;
    }
    answered(op);
    if (op->key)
        take_records(op, answer);
    else if (json_get_bool(answer, "succeeded", 0) || was_written(op, answer))
        take_written(op, answer);
    else if (r->times_sent > 1 && !op->doubt) /* it may conflict with its own first copy */
        try_again(op, "the connection closed before the response", 1);
    else
        op_end(op, op->doubt ? META_UNKNOWN : ERR_CONFLICT); /* or others went on from there */
}

/* ---- questions ---- */

static json_t *range_request(const struct op *op)
{
    json_t *q = json_object();
    if (op->nkv) { /* the next page begins behind the last key */
        autofree char *last = xasprintf("%s%s", op->m->prefix, op->kv[op->nkv - 1].key);
        json_object_set_new(q, "key", etcd_bytes(last, strlen(last) + 1));
    } else {
        json_object_set_new(q, "key", etcd_text(op->m, op->key));
    }
    if (op->prefix)
        json_object_set_new(q, "range_end", etcd_end(op->m, op->key));
    json_set_int(q, "limit", PAGE);
    if (op->at)
        json_set_int(q, "revision", (json_int_t)op->at);
    return q;
}

static json_t *txn_request(const struct op *op)
{
    json_t *compare = json_array(), *success = json_array(), *failure = json_array();
    for (size_t i = 0; i < op->nchanges; i++) {
        const struct meta_change *c = &op->changes[i];
        json_t *key = etcd_text(op->m, c->key);
        if (c->if_revision != META_ANY)
            json_array_append_new(compare, json_pack("{s:O,s:s,s:s,s:I}", "key", key, "target",
                                                     "MOD", "result", "EQUAL", "mod_revision",
                                                     (json_int_t)c->if_revision));
        json_t *change = c->value ? json_pack("{s:{s:O,s:o}}", "request_put", "key", key, "value",
                                              etcd_bytes(c->value, c->len))
                                  : json_pack("{s:{s:O}}", "request_delete_range", "key", key);
        json_array_append_new(success, change);
        if (op->doubt)
            json_array_append_new(failure, json_pack("{s:{s:O}}", "request_range", "key", key));
        json_decref(key);
    }
    return json_pack("{s:o,s:o,s:o}", "compare", compare, "success", success, "failure", failure);
}

/* An etcd that is slow, as its disk may be, is not asked twice for all that it does. */
static int patience(const struct op *op)
{
    int took = op->m->took_ms[!op->key];
    int ms = MAX(MAX(FIRST_MS, MIN(3 * took, ATTEMPT_MS)), took + took / 2);
    for (int i = 0; i < op->silent && ms < OP_MS; i++)
        ms *= 2;
    int left = (int)((op->until_us - sys.mono_us()) / 1000);
    return MIN(ms, MAX(left, 0) + ATTEMPT_MS);
}

/* Without a token, one operation logs in and the others wait for it. */
static void attempt(struct op *op)
{
    struct etcd_login *login = &op->m->login;
    int ms = patience(op);
    op->member = op->m->at;
    op->asked_us = sys.mono_us();
    op->token_generation = login->generation;
    op->logging_in = login->user && !login->header;
    if (!op->logging_in) {
        etcd_ask(op->m, op->key ? "kv/range" : "kv/txn",
                 op->key ? range_request(op) : txn_request(op), ms, on_answer, NULL, op);
    } else if (login->pending || op->asked_us < login->retry_us) {
        op->pause = loop_timer_start(op->m->base.loop, PAUSE_MS, 0, on_login_wait, op);
    } else {
        login->pending = true;
        etcd_ask(op->m, "auth/authenticate", etcd_login_request(op->m), ms, on_answer, NULL, op);
    }
}

static struct op *enqueue(struct etcd *m, meta_cb cb, void *arg)
{
    struct op *op = xcalloc(1, sizeof *op);
    op->m = m;
    op->cb = cb;
    op->arg = arg;
    list_append(&m->ops, &op->link);
    return op;
}

void etcd_get(struct etcd *m, const char *key, int prefix, uint64_t *revision, meta_cb cb,
              void *arg)
{
    struct op *op = enqueue(m, cb, arg);
    op->key = xstrdup(key);
    op->prefix = prefix;
    op->revision = revision;
    begin_more(m);
}

static void get(struct meta *meta, const char *key, int prefix, meta_cb cb, void *arg)
{
    etcd_get((struct etcd *)meta, key, prefix, NULL, cb, arg);
}

static void on_refused(void *arg)
{
    struct op *op = arg;
    op_end(op, op->rc);
}

static void txn(struct meta *meta, const struct meta_change *c, size_t n, int rc, meta_cb cb,
                void *arg)
{
    struct etcd *m = (struct etcd *)meta;
    struct op *op = enqueue(m, cb, arg);
    op->changes = meta_changes_copy(c, n);
    op->nchanges = n;
    op->rc = rc;
    if (rc < 0) {
        op->running = 1;
        m->running++;
        op->pause = loop_timer_start(m->base.loop, 0, 0, on_refused, op);
    } else {
        begin_more(m);
    }
}

/* ---- open and close ---- */

static void etcd_close(struct meta *meta)
{
    struct etcd *m = (struct etcd *)meta;
    etcd_monitor(meta, 0);
    list_foreach_entry(struct op, op, &m->ops, link) {
        if (etcd_is_probe(op->cb))
            op->until_us = 0; /* its retries must not delay a shutdown */
    }
    while (!list_empty(&m->ops))
        uv_run(meta->loop, UV_RUN_ONCE);
    httpc_close(m->http);
    for (size_t i = 0; i < m->nmembers; i++)
        free(m->members[i]);
    for (size_t i = 0; i < COUNTOF(m->tls_files); i++)
        free(m->tls_files[i]);
    json_decref(m->login.user);
    json_decref(m->login.password);
    free(m->login.header);
    free(m->members);
    free(m->silent_us);
    free(m->prefix);
    free(meta->trouble);
    free(m);
}

static int take_option(struct etcd *m, char *text, struct err *e)
{
    static const char *const names[] = {"ca=", "cert=", "key="};
    if (text_starts_with(text, "password-file="))
        return etcd_read_password(text + 14, &m->login.password, e);
    if (text_starts_with(text, "user=")) {
        json_decref(m->login.user);
        m->login.user = json_string(text + 5);
        return 0;
    }
    for (size_t i = 0; i < COUNTOF(names); i++) {
        size_t n = strlen(names[i]);
        if (!strncmp(text, names[i], n)) {
            free(m->tls_files[i]);
            m->tls_files[i] = xstrdup(text + n);
            return access(text + n, R_OK) < 0
                       ? err_set(e, ERR_CONFIG, "metadata store: %s cannot be read", text + n)
                       : 0;
        }
    }
    return err_set(e, ERR_CONFIG,
                   "metadata store: %.*s is neither ca=, cert=, key=, user= nor password-file=",
                   (int)strcspn(text, "="), text);
}

/* Cuts the next word off the front of *text; NULL: there is none. */
static char *next_word(char **text, char end)
{
    char *word = *text, *at = strchr(word, end);
    *text = at ? at + 1 : word + strlen(word);
    if (at)
        *at = '\0';
    return *word ? word : NULL;
}

/* HOST:PORT,...[/PREFIX][?OPTION&...]; takes `text` apart. */
static int parse(struct etcd *m, char *text, struct err *e)
{
    char *options = strchr(text, '?');
    if (options)
        *options++ = '\0';
    for (char *o; options && (o = next_word(&options, '&'));)
        if (take_option(m, o, e) < 0)
            return ERR_CONFIG;
    m->tls = (struct httpc_tls){m->tls_files[0], m->tls_files[1], m->tls_files[2]};
    if (!m->tls.cert != !m->tls.key)
        return err_set(e, ERR_CONFIG, "metadata store: cert= and key= must be set together");
    if (!m->login.user != !m->login.password)
        return err_set(e, ERR_CONFIG,
                       "metadata store: user= and password-file= must be set together");
    char *prefix = strchr(text, '/');
    if (prefix)
        *prefix++ = '\0';
    m->prefix = xasprintf("%s/", prefix && *prefix ? prefix : "reitos");
    for (char *h; (h = next_word(&text, ','));) {
        if (!strchr(h, ':'))
            return err_set(e, ERR_CONFIG, "metadata store: %s has no port (etcd's default is 2379)",
                           h);
        m->members = xrealloc(m->members, (m->nmembers + 1) * sizeof *m->members);
        m->silent_us = xrealloc(m->silent_us, (m->nmembers + 1) * sizeof *m->silent_us);
        m->silent_us[m->nmembers] = 0;
        m->members[m->nmembers++] = xasprintf("http%s://%s", m->tls.ca ? "s" : "", h);
    }
    return m->nmembers ? 0 : err_set(e, ERR_CONFIG, "metadata store: etcd:// has no host");
}

int etcd_open(uv_loop_t *loop, const char *rest, struct meta **ret, struct err *e)
{
    static const struct meta_driver driver = {get, txn, etcd_watch, etcd_close, etcd_monitor};
    struct etcd *m = xcalloc(1, sizeof *m);
    autofree char *text = xstrdup(rest);
    m->base = (struct meta){.driver = &driver, .loop = loop};
    m->http = httpc_open(loop);
    m->operation_timeout_ms = OP_MS;
    list_init(&m->ops);
    int rc = parse(m, text, e);
    if (rc < 0)
        etcd_close(&m->base);
    else
        *ret = &m->base;
    return rc;
}
