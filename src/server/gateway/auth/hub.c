/* JupyterHub: this server as a user's single-user server. */
#include "gateway/auth/hub.h"

#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/text.h"
#include "base/io/loop.h"
#include "base/log.h"
#include "base/sys.h"
#include "gateway/auth/auth.h"
#include "gateway/auth/hub_api.h"
#include "http/urltext.h"

#define KNOWN_MAX 256
#define FRESH_US ((int64_t)300 * 1000000)
#define STALE_US ((int64_t)600 * 1000000) /* the Hub could not be asked for so long */
#define QUIET_US ((int64_t)10 * 1000000)  /* no token is asked about after one without an answer */
#define ACTIVITY_DEFAULT_S 300
#define ACTIVITY_MAX_S 1000000
/* Concurrent logins use different cookies, chosen by the first digit of the OAuth state. Cycling
 * through 16 names bounds what abandoned logins leave in the browser. */
#define STATE_COOKIE "reitos-oauth-state-%.1s"
#define STATE_MAX_US ((int64_t)600 * 1000000)

/* A session or token that the Hub has judged. */
struct known {
    char key[SHA256_HEX];         /* of the session's nonce, or of the token */
    char hub_session[SHA256_HEX]; /* sessions only: hash_hub_session() at login */
    char *token, *user;
    int64_t checked_us; /* 0: free */
    int good, checking;
};

/* A request that waits for the Hub's word about its token. */
struct held {
    struct list link;
    struct http_req *req;
    char key[SHA256_HEX];
};

struct hub {
    struct auth *auth;
    struct hub_env env;
    struct known known[KNOWN_MAX];
    struct loop_timer *activity;
    uint64_t activity_ms; /* between reports; 0: there are none */
    int reporting;        /* one is in flight */
    int token_in_url;
    char *version; /* the Hub's; NULL until told */
    int64_t lookups_second;
    int lookups, asking;
    unsigned logins; /* started so far */
    int64_t quiet_until_us;
    struct list held;
    int refs; /* work on the pool */
    int dead;
};

/* Spawner.notebook_dir applies unless the daemon has a root of its own. */
static int apply_root_dir(struct conf *c, struct err *e)
{
    const char *dir = sys.env("JUPYTERHUB_ROOT_DIR"), *home = sys.env("HOME"), *rest = "";
    if (!dir || !*dir || strcmp(c->root, ".") != 0)
        return 0;
    if (*dir == '~') {
        autofree char *user = xstrndup(dir + 1, strcspn(dir + 1, "/"));
        const struct passwd *pw = *user ? getpwnam(user) : NULL;
        if (*user ? !pw : !home)
            return err_set(e, ERR_CONFIG, "JUPYTERHUB_ROOT_DIR: %s: no such home folder", dir);
        rest = dir + 1 + strlen(user);
        dir = pw ? pw->pw_dir : home;
    }
    free((char *)c->root);
    c->root = xasprintf("%s%s", dir, rest);
    return 0;
}

int hub_apply_conf(struct conf *c, struct err *e)
{
    const char *url = sys.env("JUPYTERHUB_SERVICE_URL"), *token = sys.env("JUPYTERHUB_API_TOKEN");
    const char *prefix = sys.env("JUPYTERHUB_SERVICE_PREFIX");
    if (!token || !*token)
        return 0;
    const char *certificate = sys.env("JUPYTERHUB_SSL_CERTFILE");
    if (certificate && *certificate)
        return err_set(e, ERR_CONFIG,
                       "JupyterHub's internal_ssl is not supported; disable it, or spawn "
                       "jupyterhub-singleuser and use the REITOS kernel");
    if (url && *url) {
        const char *host = strstr(url, "://");
        size_t n = host ? strcspn(host + 3, "/") : 0;
        if (!n)
            return err_set(e, ERR_CONFIG, "JUPYTERHUB_SERVICE_URL: %s is not a URL", url);
        free((char *)c->listen);
        c->listen = strchr(host + 3, ':') && strchr(host + 3, ':') < host + 3 + n
                        ? xstrndup(host + 3, n)
                        : xasprintf("%.*s:80", (int)n, host + 3);
        c->allow_remote = 1; /* where to listen was the Hub's choice */
    }
    if (prefix && *prefix) {
        free((char *)c->base_url);
        c->base_url = xstrdup(prefix);
    }
    return apply_root_dir(c, e);
}

static void hub_unref(struct hub *h)
{
    if (--h->refs)
        return;
    for (size_t i = 0; i < KNOWN_MAX; i++) {
        free(h->known[i].token);
        free(h->known[i].user);
    }
    hub_env_free(&h->env);
    free(h->version);
    free(h);
}

/* --- work on the pool --- */

struct ask {
    struct hub *hub;
    struct http_req *req; /* of the OAuth callback */
    char *token, *code, *user, *next, *version;
    char key[SHA256_HEX];
    int64_t last_us;
    int rc;
    struct err err;
};

static struct ask *ask_new(struct hub *h)
{
    struct ask *a = xcalloc(1, sizeof *a);
    a->hub = h;
    h->refs++;
    return a;
}

static void ask_free(struct ask *a)
{
    hub_unref(a->hub);
    free(a->token);
    free(a->code);
    free(a->user);
    free(a->next);
    free(a->version);
    free(a);
}

static void report_work(void *arg)
{
    struct ask *a = arg;
    a->rc = hub_api_activity(&a->hub->env, a->last_us, &a->err);
}

static void report_done(void *arg)
{
    struct ask *a = arg;
    a->hub->reporting = 0;
    if (a->rc < 0)
        log_warn("activity could not be reported to the Hub", "why", a->err.msg, NULL);
    ask_free(a);
}

/* The interval varies by 10 %, so that many servers do not call at once. */
static void report(void *arg)
{
    struct hub *h = arg;
    struct gw *gw = h->auth->gw;
    uint8_t dice;
    if (!h->reporting) { /* a Hub that hangs must not fill the thread pool */
        struct ask *a = ask_new(h);
        a->last_us = gw_last_activity(gw);
        h->reporting = 1;
        loop_work(gw->loop, report_work, report_done, a);
    }
    sys.random(&dice, 1);
    loop_timer_stop(h->activity);
    h->activity = loop_timer_start(
        gw->loop, h->activity_ms * 9 / 10 + dice * (h->activity_ms / 5) / 256, 0, report, h);
}

static void version_work(void *arg)
{
    struct ask *a = arg;
    a->rc = hub_api_version(&a->hub->env, &a->version, &a->err);
}

static void version_done(void *arg)
{
    struct ask *a = arg;
    if (a->rc < 0) {
        log_warn("cannot get the JupyterHub version", "why", a->err.msg, NULL);
    } else {
        free(a->hub->version);
        a->hub->version = STEAL(a->version);
    }
    ask_free(a);
}

static int read_activity_interval(uint64_t *ret_ms, struct err *e)
{
    const char *text = sys.env("JUPYTERHUB_ACTIVITY_INTERVAL");
    char *end = NULL;
    long long seconds = text && *text ? strtoll(text, &end, 10) : ACTIVITY_DEFAULT_S;
    if ((end && *end) || seconds < 0 || seconds > ACTIVITY_MAX_S)
        return err_set(e, ERR_CONFIG, "JUPYTERHUB_ACTIVITY_INTERVAL must be from 0 to %d seconds",
                       ACTIVITY_MAX_S);
    *ret_ms = (uint64_t)seconds * 1000;
    return 0;
}

int hub_new(struct auth *a, struct hub **ret, struct err *e)
{
    const char *token = sys.env("JUPYTERHUB_API_TOKEN");
    if (!token || !*token)
        return 0;
    struct hub *h = xcalloc(1, sizeof *h);
    h->auth = a;
    h->refs = 1;
    list_init(&h->held);
    hub_env_read(&h->env);
    if (!*h->env.api_url || !*h->env.client_id) {
        hub_unref(h);
        return err_set(e, ERR_CONFIG,
                       "JUPYTERHUB_API_TOKEN is set, but JUPYTERHUB_API_URL or _CLIENT_ID is not");
    }
    if (read_activity_interval(&h->activity_ms, e) < 0 ||
        cookie_policy_read_hub(&a->cookies, e) < 0) {
        hub_unref(h);
        return ERR_CONFIG;
    }
    h->token_in_url = conf_hub_flag("JUPYTERHUB_ALLOW_TOKEN_IN_URL");
    if (*h->env.activity_url && h->activity_ms)
        h->activity = loop_timer_start(a->gw->loop, 1000, 0, report, h);
    loop_work(a->gw->loop, version_work, version_done, ask_new(h));
    log_info("serving for JupyterHub", "user", h->env.user, NULL);
    *ret = h;
    return 0;
}

void hub_free(struct hub *h)
{
    if (!h)
        return;
    h->activity = loop_timer_stop(h->activity);
    h->dead = 1;
    hub_unref(h);
}

/* --- what is known --- */

static struct known *known_find(struct hub *h, const char *key)
{
    for (size_t i = 0; i < KNOWN_MAX; i++)
        if (h->known[i].checked_us && !strcmp(h->known[i].key, key))
            return &h->known[i];
    return NULL;
}

/* Rejected tokens go first, so that guessing cannot log users out. */
static int evict_before(const struct known *a, const struct known *b)
{
    return a->good != b->good ? !a->good : a->checked_us < b->checked_us;
}

static void known_set(struct hub *h, const char *key, const char *token, const char *user, int good)
{
    struct known *k = known_find(h, key);
    for (size_t i = 0; !k && i < KNOWN_MAX; i++)
        if (!h->known[i].checked_us)
            k = &h->known[i];
    if (!k) {
        k = &h->known[0];
        for (size_t i = 1; i < KNOWN_MAX; i++)
            if (evict_before(&h->known[i], k))
                k = &h->known[i];
    }
    free(k->token);
    free(k->user);
    memset(k, 0, sizeof *k);
    snprintf(k->key, sizeof k->key, "%s", key);
    k->token = xstrdup(token);
    k->user = xstrdup(user);
    k->good = good;
    k->checked_us = sys.mono_us();
}

static int may_look_up(struct hub *h)
{
    int64_t second = sys.mono_us() / 1000000;
    if (second != h->lookups_second) {
        h->lookups_second = second;
        h->lookups = 0;
    }
    return h->lookups++ < HUB_LOOKUPS_S;
}

static void lookup_work(void *arg)
{
    struct ask *a = arg;
    a->rc = hub_api_user(&a->hub->env, a->token, &a->user, &a->err);
}

/* All that is held passes the filter again; what still waits for an answer is held anew. */
static void resume_held(struct hub *h)
{
    struct list ready;
    list_init(&ready);
    list_foreach(it, &h->held)
    {
        list_remove(it);
        list_append(&ready, it);
    }
    list_foreach_entry(struct held, w, &ready, link) {
        http_resume(w->req);
        free(w);
    }
}

/* A Hub that gives no answer is left alone for a while, and what it said before holds meanwhile. */
static void lookup_done(void *arg)
{
    struct ask *a = arg;
    struct hub *h = a->hub;
    if (a->rc < 0 && a->rc != ERR_DENIED) {
        log_warn("cannot verify a token with JupyterHub", "why", a->err.msg, NULL);
        h->quiet_until_us = sys.mono_us() + QUIET_US;
    } else {
        known_set(h, a->key, a->token, a->user ? a->user : "", a->rc == 0);
    }
    h->asking--;
    resume_held(h);
    ask_free(a);
}

static int is_held(const struct hub *h, const char *key)
{
    list_foreach_entry(struct held, held, &h->held, link)
        if (!strcmp(held->key, key))
            return 1;
    return 0;
}

static void ask_about(struct hub *h, const char *key, const char *token)
{
    struct ask *a = ask_new(h);
    a->token = xstrdup(token);
    snprintf(a->key, sizeof a->key, "%s", key);
    h->asking++;
    loop_work(h->auth->gw->loop, lookup_work, lookup_done, a);
}

static int hold_request(struct hub *h, struct http_req *r, const char *key)
{
    struct held *w = xcalloc(1, sizeof *w);
    w->req = r;
    snprintf(w->key, sizeof w->key, "%s", key);
    list_append(&h->held, &w->link);
    return HTTP_HOLD;
}

/* Holds the request until the Hub has judged the token. 0: the Hub is not asked now. */
static int look_up(struct hub *h, struct http_req *r, const char *key, const char *token)
{
    if (sys.mono_us() < h->quiet_until_us)
        return 0;
    if (!is_held(h, key) && h->asking < HUB_ASKING_MAX) {
        if (!may_look_up(h))
            return 0;
        ask_about(h, key, token);
    }
    return hold_request(h, r, key);
}

int hub_token(struct hub *h, struct http_req *r, const char *token)
{
    char key[SHA256_HEX];
    sha256_hex(token, strlen(token), key);
    struct known *k = known_find(h, key);
    int64_t age_us = k ? sys.mono_us() - k->checked_us : INT64_MAX;
    if (age_us > FRESH_US && look_up(h, r, key, token))
        return HTTP_HOLD;
    if (age_us > STALE_US || !k->good)
        return 0;
    auth_principal(r, k->user, k->user, 0);
    return 1;
}

static void recheck_work(void *arg)
{
    struct ask *a = arg;
    a->rc = hub_api_user(&a->hub->env, a->token, &a->user, &a->err);
}

static void recheck_done(void *arg)
{
    struct ask *a = arg;
    struct known *k = known_find(a->hub, a->key);
    if (k) {
        k->checking = 0;
        if (a->rc == 0 || a->rc == ERR_DENIED) {
            k->good = k->good && a->rc == 0; /* it may have logged out meanwhile */
            k->checked_us = sys.mono_us();
        } else {
            log_warn("cannot verify a session with JupyterHub", "why", a->err.msg, NULL);
            a->hub->quiet_until_us = sys.mono_us() + QUIET_US;
        }
    }
    resume_held(a->hub);
    ask_free(a);
}

/* The Hub clears this cookie at logout; it cannot clear ours. */
static void hash_hub_session(struct http_req *r, char out[SHA256_HEX])
{
    const char *id = http_cookie(r, "jupyterhub-session-id");
    sha256_hex(id ? id : "", id ? strlen(id) : 0, out);
}

int hub_session_ok(struct hub *h, struct http_req *r, const struct cookie_session *s)
{
    struct known *k = known_find(h, s->nonce);
    if (!k)
        return 0; /* of an earlier daemon: the Hub logs in again without asking */
    char hub_session[SHA256_HEX];
    hash_hub_session(r, hub_session);
    if (!k->good || !crypto_streq(hub_session, k->hub_session))
        return 0;
    int64_t age_us = sys.mono_us() - k->checked_us;
    if (age_us > FRESH_US && !k->checking && sys.mono_us() >= h->quiet_until_us) {
        struct ask *a = ask_new(h);
        k->checking = 1;
        a->token = xstrdup(k->token);
        snprintf(a->key, sizeof a->key, "%s", k->key);
        loop_work(h->auth->gw->loop, recheck_work, recheck_done, a);
    }
    if (age_us < STALE_US)
        return 1;
    return k->checking ? hold_request(h, r, k->key) : 0;
}

/* --- OAuth --- */

static char *state_cookie_name(const struct hub *h, const char *state)
{
    autofree char *name = xasprintf(STATE_COOKIE, state);
    return cookie_policy_name(&h->auth->cookies, name);
}

/* The state travels in a signed cookie whose "user" is the address to return to. */
void hub_login(struct hub *h, struct http_req *r)
{
    const char *base = h->auth->gw->base_url;
    autofree char *here = url_without(http_raw_uri(r), "token");
    autofree char *next = url_safe_next(here, base);
    autofree char *login = xasprintf("%slogin", base);
    struct cookie_session s = {.issued_us = sys.wall_us()};
    sys_random_hex(s.nonce, sizeof s.nonce / 2);
    s.nonce[0] = "0123456789abcdef"[h->logins++ % 16];
    autofree char *name = state_cookie_name(h, s.nonce);
    int fits = strlen(next) < sizeof s.user && !text_starts_with(next, login);
    snprintf(s.user, sizeof s.user, "%s", fits ? next : base);
    autofree char *value = cookie_make(&h->auth->key, name, &s);
    cookie_policy_set(&h->auth->cookies, r, COOKIE_OAUTH_STATE, base, name, value);
    autobuf struct buf to = BUF_INIT(65536);
    buf_add(&to, "%s%shub/api/oauth2/authorize?response_type=code&client_id=", h->env.host,
            h->env.base_url);
    url_escape(h->env.client_id, &to);
    buf_add(&to, "&redirect_uri=");
    url_escape(h->env.callback, &to);
    buf_add(&to, "&state=%s", s.nonce);
    http_set_header(r, "Cache-Control", "no-store");
    http_redirect(r, buf_str(&to));
}

static void exchange_work(void *arg)
{
    struct ask *a = arg;
    a->rc = hub_api_exchange(&a->hub->env, a->code, &a->token, &a->err);
    if (a->rc == 0)
        a->rc = hub_api_user(&a->hub->env, a->token, &a->user, &a->err);
}

static void exchange_done(void *arg)
{
    struct ask *a = arg;
    struct hub *h = a->hub;
    if (a->rc < 0) {
        log_warn("login through the Hub failed", "why", a->err.msg, NULL);
        http_reply_err(a->req, &a->err);
    } else if (h->dead) {
        http_reply_status(a->req, 503, "the server is shutting down");
    } else {
        char nonce[COOKIE_NONCE];
        auth_login(h->auth, a->req, a->user, nonce);
        known_set(h, nonce, a->token, a->user, 1);
        hash_hub_session(a->req, known_find(h, nonce)->hub_session);
        http_redirect(a->req, a->next);
    }
    ask_free(a);
}

void hub_callback(struct hub *h, struct http_req *r)
{
    struct cookie_session s;
    const char *state = http_query(r, "state"), *code = http_query(r, "code");
    autofree char *name = state_cookie_name(h, state ? state : "");
    int rc = cookie_check(&h->auth->key, name, http_cookie(r, name), sys.wall_us(), &s);
    if (rc < 0 || !state || !crypto_streq(state, s.nonce) ||
        sys.wall_us() - s.issued_us > STATE_MAX_US) {
        http_reply_status(r, 403, "The OAuth state is invalid or has expired; log in again");
        return;
    }
    if (!code || !*code) {
        http_reply_status(r, 403, "The Hub did not grant access");
        return;
    }
    struct ask *a = ask_new(h);
    a->req = r;
    a->code = xstrdup(code);
    a->next = url_safe_next(s.user, h->auth->gw->base_url);
    loop_work(h->auth->gw->loop, exchange_work, exchange_done, a);
}

void hub_logout(struct hub *h, struct http_req *r)
{
    struct cookie_session s;
    struct known *k = auth_session(h->auth, r, &s) == 0 ? known_find(h, s.nonce) : NULL;
    if (k)
        k->good = 0;
    autofree char *to = xasprintf("%s%shub/logout", h->env.host, h->env.base_url);
    http_redirect(r, to);
}

const char *hub_default_page(const struct hub *h)
{
    const char *page = h ? h->env.default_url + strspn(h->env.default_url, "/") : "";
    return *page && *page != '?' ? page : "lab";
}

int hub_allows_token_in_url(const struct hub *h)
{
    return h->token_in_url;
}

void hub_headers(const struct hub *h, struct http_req *r)
{
    if (h->version)
        http_set_header(r, "X-JupyterHub-Version", "%s", h->version);
}

void hub_page_config(const struct hub *h, json_t *config)
{
    autofree char *prefix = xasprintf("%shub/", h->env.base_url);
    json_set_str(config, "hubPrefix", prefix);
    json_set_str(config, "hubHost", h->env.host);
    json_set_str(config, "hubUser", h->env.user);
    json_set_str(config, "hubServerUser", h->env.user);
    json_set_str(config, "hubServerName", h->env.server_name);
    json_object_set_new(config, "shareUrl", json_sprintf("%suser-redirect", prefix));
    json_set_str(config, "token", "");
}
