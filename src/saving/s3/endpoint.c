#include "s3/endpoint.h"

#include <assert.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define LOWER_AND_DIGITS "abcdefghijklmnopqrstuvwxyz0123456789"
#define UNRESERVED LOWER_AND_DIGITS "ABCDEFGHIJKLMNOPQRSTUVWXYZ-._~"

bool endpoint_set_region(struct endpoint *p, const char *region)
{
    size_t len = strspn(region, LOWER_AND_DIGITS "ABCDEFGHIJKLMNOPQRSTUVWXYZ-_");
    if (!len || len >= sizeof p->region || region[len])
        return false;
    memcpy(p->region, region, len + 1);
    return true;
}

static const char *find_url(const struct profile *p)
{
    const char *ignores = profile_setting(p, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
                                          "ignore_configured_endpoint_urls");
    if (ignores && !strcasecmp(ignores, "true"))
        return NULL;
    const char *candidates[] = {
        profile_variable("AWS_ENDPOINT_URL_S3"), profile_variable("AWS_ENDPOINT_URL"),
        profile_value(p->services, "s3.endpoint_url"), profile_setting(p, NULL, "endpoint_url"),
        /* Several providers' manuals use this form, which a plug-in of the AWS CLI reads. */
        profile_value(p->config, "s3.endpoint_url")};
    for (size_t i = 0; i < COUNTOF(candidates); i++)
        if (candidates[i])
            return candidates[i];
    return NULL;
}

/* It appears in messages, so it may hold no user name, password or query. */
static bool is_valid_url(const char *url)
{
    if (strncasecmp(url, "http://", 7) != 0 && strncasecmp(url, "https://", 8) != 0)
        return false;
    const char *host = strstr(url, "://") + 3;
    return *host && *host != '/' && !host[strspn(host, UNRESERVED ":/[]")];
}

static bool is_virtual(const struct profile *p, const char *url, const char *bucket)
{
    const char *style = profile_value(p->config, "s3.addressing_style");
    if (bucket[strspn(bucket, LOWER_AND_DIGITS "-")]) /* certificates cover one label */
        return false;
    if (url)
        return style && !strcmp(style, "virtual");
    return !style || strcmp(style, "path") != 0;
}

int endpoint_load(const struct profile *p, const char *bucket, struct endpoint *ret, struct err *e)
{
    const char *url = find_url(p), *region = profile_variable("AWS_REGION");
    if (!region)
        region = profile_setting(p, "AWS_DEFAULT_REGION", "region");
    struct endpoint made = {.is_virtual = is_virtual(p, url, bucket)};
    if (!endpoint_set_region(&made, region ? region : "us-east-1"))
        return err_set(e, ERR_CONFIG,
                       "AWS_REGION or the profile's region is not a name such as us-east-1");
    if (url && !is_valid_url(url))
        return err_set(e, ERR_CONFIG,
                       "AWS_ENDPOINT_URL or the profile's endpoint_url must have the form "
                       "https://HOST or http://HOST:PORT, without keys");
    made.url = xstrdup(url);
    for (size_t len = url ? strlen(url) : 0; len && made.url[len - 1] == '/'; len--)
        made.url[len - 1] = 0;
    made.ca_bundle = xstrdup(profile_setting(p, "AWS_CA_BUNDLE", "ca_bundle"));
    *ret = made;
    return 0;
}

void endpoint_free(struct endpoint *p)
{
    free(p->url);
    free(p->ca_bundle);
    *p = (struct endpoint){0};
}

char *endpoint_server(const struct endpoint *p)
{
    if (p->url)
        return xstrdup(p->url);
    return xasprintf("https://s3.%s.amazonaws.com%s", p->region,
                     text_starts_with(p->region, "cn-") ? ".cn" : "");
}

/* This is the canonical encoding, which the signature requires. */
static void add_encoded(struct buf *url, const char *text, const char *plain)
{
    for (; *text; text++) {
        if (strchr(plain, *text))
            buf_add(url, "%c", *text);
        else
            buf_add(url, "%%%02X", (unsigned char)*text);
    }
}

char *endpoint_url(const struct endpoint *p, const char *bucket, const char *key,
                   const char *const *query)
{
    autofree char *server = endpoint_server(p);
    autobuf struct buf url = BUF_INIT(BUF_DEFAULT_MAX);
    const char *host = strstr(server, "://") + 3;
    if (p->is_virtual)
        buf_add(&url, "%.*s%s.%s/", (int)(host - server), server, bucket, host);
    else
        buf_add(&url, "%s/%s%s", server, bucket, *key ? "/" : "");
    add_encoded(&url, key, UNRESERVED "/");
    char separator = '?';
    for (; query && *query; query += 2) {
        assert(!query[2] || strcmp(query[0], query[2]) < 0);
        if (!query[1])
            continue;
        buf_add(&url, "%c%s=", separator, query[0]);
        add_encoded(&url, query[1], UNRESERVED);
        separator = '&';
    }
    return buf_steal(&url);
}
