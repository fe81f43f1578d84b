#include "gateway/auth/cookie_policy.h"

#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/config/conf.h"
#include "base/crypto.h"
#include "base/log.h"
#include "base/sys.h"
#include "gateway/auth/cookie.h"

#define OPTIONS_ENV "JUPYTERHUB_COOKIE_OPTIONS"
#define OAUTH_STATE_MAX_AGE_S 600
#define DAY_S (24 * 3600)
#define TEXT_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~%/@"

static bool is_one_of(const char *key, const char *first, const char *second)
{
    return !strcasecmp(key, first) || !strcasecmp(key, second);
}

/* The keys are arguments of Tornado's set_cookie(). Returns what the value must be, or NULL. */
static const char *check_option(const char *key, const json_t *value)
{
    const char *text = json_string_value(value);
    if (json_is_null(value))
        return NULL;
    if (is_one_of(key, "secure", "httponly"))
        return json_is_boolean(value) ? NULL : "true or false";
    if (is_one_of(key, "max_age", "expires_days")) {
        bool in_range = json_number_value(value) > 0 && json_number_value(value) < 1e9;
        return in_range ? NULL : "a positive number";
    }
    if (is_one_of(key, "domain", "path") || !strcasecmp(key, "samesite"))
        return text && !text[strspn(text, TEXT_CHARACTERS)] ? NULL : "text without separators";
    log_warn("ignoring an unsupported cookie option of JupyterHub", "option", key, NULL);
    return NULL;
}

static int read_options(struct cookie_policy *p, const char *text, struct err *e)
{
    const char *key;
    json_t *value;
    if (json_parse(text, strlen(text), &p->options, NULL) < 0 || !json_is_object(p->options))
        return err_set(e, ERR_CONFIG, OPTIONS_ENV " must be a JSON object");
    json_object_foreach(p->options, key, value)
    {
        const char *expected = check_option(key, value);
        if (expected)
            return err_set(e, ERR_CONFIG, OPTIONS_ENV ": %.32s must be %s", key, expected);
    }
    return 0;
}

int cookie_policy_read_hub(struct cookie_policy *p, struct err *e)
{
    const char *url = sys.env("JUPYTERHUB_PUBLIC_URL"), *options = sys.env(OPTIONS_ENV);
    const char *client = sys.env("JUPYTERHUB_CLIENT_ID");
    p->https = url && !strncasecmp(url, "https:", 6);
    if (client && conf_hub_flag("JUPYTERHUB_COOKIE_HOST_PREFIX_ENABLED")) {
        char digest[SHA256_HEX];
        sha256_hex(client, strlen(client), digest);
        p->host_name = xstrndup(digest, 16);
    }
    return options && *options ? read_options(p, options, e) : 0;
}

void cookie_policy_free(struct cookie_policy *p)
{
    free(p->host_name);
    json_decref(p->options);
    *p = (struct cookie_policy){0};
}

char *cookie_policy_name(const struct cookie_policy *p, const char *name)
{
    return p->host_name ? xasprintf("__Host-%s-%s", p->host_name, name) : xstrdup(name);
}

/* Proxies append to these headers, so the first entry is the browser's. */
static bool browser_uses_https(const struct http_req *r)
{
    const char *forwarded = http_header(r, "forwarded");
    autofree char *first_hop = forwarded ? xstrndup(forwarded, strcspn(forwarded, ",")) : NULL;
    const char *scheme = first_hop ? strcasestr(first_hop, "proto=") : NULL;
    if (scheme)
        scheme += strlen("proto=") + (scheme[strlen("proto=")] == '"');
    if (!scheme)
        scheme = http_header(r, "x-scheme");
    if (!scheme)
        scheme = http_header(r, "x-forwarded-proto");
    return http_is_tls(r) || (scheme && !strncasecmp(scheme, "https", 5));
}

static const json_t *find_option(const struct cookie_policy *p, const char *name)
{
    const char *key;
    json_t *value;
    json_object_foreach(p->options, key, value)
    {
        if (!strcasecmp(key, name) && !json_is_null(value))
            return value;
    }
    return NULL;
}

static const char *text_option(const struct cookie_policy *p, const char *name, const char *usual)
{
    const json_t *value = find_option(p, name);
    return value ? json_string_value(value) : usual;
}

/* Negative for a cookie that ends with the browser's session. */
static long long max_age_s(const struct cookie_policy *p, enum cookie_kind kind)
{
    const json_t *seconds = find_option(p, "max_age"), *days = find_option(p, "expires_days");
    if (kind != COOKIE_LOGIN)
        return kind == COOKIE_XSRF ? -1 : OAUTH_STATE_MAX_AGE_S;
    if (seconds)
        return (long long)json_number_value(seconds);
    return days ? (long long)(json_number_value(days) * DAY_S) : COOKIE_MAX_AGE_S;
}

static void add_scope(struct buf *b, const struct cookie_policy *p, enum cookie_kind kind,
                      const char *base_url)
{
    const char *domain = text_option(p, "domain", NULL);
    if (kind == COOKIE_XSRF) { /* servers may share it: see auth_xsrf_ok() */
        buf_add(b, "; Path=%s", base_url);
        return;
    }
    if (p->host_name) { /* browsers reject a "__Host-" cookie with any other scope */
        buf_add(b, "; Path=/");
        return;
    }
    if (kind == COOKIE_OAUTH_STATE)
        buf_add(b, "; Path=%soauth_callback", base_url);
    else
        buf_add(b, "; Path=%s", text_option(p, "path", base_url));
    if (domain)
        buf_add(b, "; Domain=%s", domain);
}

static bool is_secure(const struct cookie_policy *p, const struct http_req *r,
                      enum cookie_kind kind)
{
    const json_t *option = find_option(p, "secure");
    if (p->host_name || json_is_true(option))
        return true;
    bool disabled = option && kind != COOKIE_OAUTH_STATE;
    return !disabled && (p->https || browser_uses_https(r));
}

void cookie_policy_set(const struct cookie_policy *p, struct http_req *r, enum cookie_kind kind,
                       const char *base_url, const char *name, const char *value)
{
    autobuf struct buf attributes = BUF_INIT(BUF_DEFAULT_MAX);
    long long seconds = *value ? max_age_s(p, kind) : 0;
    bool scripts_may_read =
        kind == COOKIE_XSRF || (kind == COOKIE_LOGIN && json_is_false(find_option(p, "httponly")));
    add_scope(&attributes, p, kind, base_url);
    if (seconds >= 0)
        buf_add(&attributes, "; Max-Age=%lld", seconds);
    if (!scripts_may_read)
        buf_add(&attributes, "; HttpOnly");
    buf_add(&attributes, "; SameSite=%s", text_option(p, "samesite", "Lax"));
    if (is_secure(p, r, kind))
        buf_add(&attributes, "; Secure");
    http_set_header(r, "Set-Cookie", "%s=%s%s", name, value, buf_str(&attributes));
}
