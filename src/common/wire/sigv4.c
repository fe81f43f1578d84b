#include "wire/sigv4.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/formats/text.h"

#define ALGORITHM "AWS4-HMAC-SHA256"
#define DAY_LENGTH 8 /* YYYYMMDD */

struct header {
    char *name, *value;
};

static struct header canonical_header(const char *line)
{
    const char *colon = strchr(line, ':');
    assert(colon);
    char *name = xstrndup(line, (size_t)(colon - line));
    for (char *c = name; *c; c++)
        *c = (char)tolower((unsigned char)*c);
    return (struct header){name, text_normalize_spaces(colon + 1, strlen(colon + 1))};
}

static int compare_headers(const void *a, const void *b)
{
    return strcmp(((const struct header *)a)->name, ((const struct header *)b)->name);
}

static const char *find_host(const char *url)
{
    const char *separator = strstr(url, "://");
    assert(separator);
    return separator + 3;
}

/* Returns the header without a default port, which a proxy would remove from it. */
static char *host_header(const char *url)
{
    const char *host = find_host(url);
    const char *port = strncasecmp(url, "https:", 6) == 0 ? ":443" : ":80";
    size_t len = strcspn(host, "/");
    if (len > strlen(port) && text_starts_with(host + len - strlen(port), port))
        len -= strlen(port);
    return xasprintf("Host: %.*s", (int)len, host);
}

/* Hashes the canonical request, and appends the names of its headers to `names`. */
static void hash_request(const struct httpc_request *q, const struct sigv4 *added,
                         struct buf *names, char out[SHA256_HEX])
{
    struct header headers[SIGV4_HEADERS_MAX + 2] = {canonical_header(added->host),
                                                    canonical_header(added->date)};
    size_t n = 2;
    for (const char *const *line = q->headers; *line; line++) {
        assert(n < COUNTOF(headers));
        headers[n++] = canonical_header(*line);
    }
    qsort(headers, n, sizeof *headers, compare_headers);

    const char *path = strchr(find_host(q->url), '/');
    assert(path);
    const char *query = strchr(path, '?');
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    autofree char *body_hash = NULL;
    buf_add(&text, "%s\n%.*s\n%s\n", q->method, (int)strcspn(path, "?"), path,
            query ? query + 1 : "");
    for (size_t i = 0; i < n; i++) {
        buf_add(&text, "%s:%s\n", headers[i].name, headers[i].value);
        buf_add(names, "%s%s", i ? ";" : "", headers[i].name);
        if (!body_hash && !strcmp(headers[i].name, "x-amz-content-sha256"))
            body_hash = STEAL(headers[i].value);
        free(headers[i].name);
        free(headers[i].value);
    }
    assert(body_hash);
    buf_add(&text, "\n%s\n%s", buf_str(names), body_hash);
    sha256_hex(text.data, text.len, out);
}

/* Replaces `digest` with the HMAC of `text` whose key is that digest. */
static void chain_hmac(char digest[SHA256_HEX], const char *text)
{
    uint8_t key[SHA256_BYTES];
    for (size_t i = 0; i < sizeof key; i++) {
        const char pair[] = {digest[2 * i], digest[2 * i + 1], 0};
        key[i] = (uint8_t)strtoul(pair, NULL, 16);
    }
    hmac_sha256_hex(key, sizeof key, &(struct slice){text, strlen(text)}, 1, digest);
}

struct sigv4 sigv4_sign(const struct httpc_signed *q, int64_t time_us)
{
    char stamp[32], digest[SHA256_HEX];
    time_t seconds = (time_t)(time_us / 1000000);
    struct tm utc;
    strftime(stamp, sizeof stamp, "%Y%m%dT%H%M%SZ", gmtime_r(&seconds, &utc));
    struct sigv4 added = {.host = host_header(q->request.url),
                          .date = xasprintf("X-Amz-Date: %s", stamp)};

    autobuf struct buf names = BUF_INIT(BUF_DEFAULT_MAX);
    hash_request(&q->request, &added, &names, digest);
    autofree char *scope =
        xasprintf("%.*s/%s/%s/aws4_request", DAY_LENGTH, stamp, q->region, q->service);
    autofree char *text = xasprintf(ALGORITHM "\n%s\n%s\n%s", stamp, scope, digest);

    autofree char *key = xasprintf("AWS4%s", q->secret);
    hmac_sha256_hex(key, strlen(key), &(struct slice){stamp, DAY_LENGTH}, 1, digest);
    chain_hmac(digest, q->region);
    chain_hmac(digest, q->service);
    chain_hmac(digest, "aws4_request");
    chain_hmac(digest, text);
    added.authorization =
        xasprintf("Authorization: " ALGORITHM " Credential=%s/%s, SignedHeaders=%s, Signature=%s",
                  q->key_id, scope, buf_str(&names), digest);
    return added;
}

void sigv4_free(struct sigv4 *signature)
{
    free(signature->host);
    free(signature->date);
    free(signature->authorization);
}
