#include "base/config/bucket_url.h"

#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/formats/utf8.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define URL_MAX 700 /* a key has at most 1,024 bytes, with the name of a file */

bool bucket_url_has_scheme(const char *text)
{
    size_t len = strspn(text, ALPHANUMERIC);
    return len > 0 && text_starts_with(text + len, "://");
}

bool bucket_url_is_mistyped(const char *text)
{
    if (strstr(text, ":/") || strstr(text, ":\\") || strcasestr(text, "/s3:"))
        return true;
    if (!strncasecmp(text, "s3//", 4) || !strncasecmp(text, "s3;", 3))
        return true;
    return text[strspn(text, ALPHANUMERIC)] == ':';
}

/* Servers and libcurl resolve empty, "." and ".." components in different ways. */
static bool is_valid_path(const char *path)
{
    for (const char *p = path; *p; p++) {
        if ((unsigned char)*p < ' ' || *p == 0x7f)
            return false;
        if (*p != '/')
            continue;
        size_t len = strcspn(p + 1, "/");
        if (len == 0 || text_is_one_of(p + 1, len, ".|.."))
            return false;
    }
    return utf8_valid(path, strlen(path));
}

int bucket_url_normalize(const char *text, char **ret, struct err *e)
{
    if (strncasecmp(text, BUCKET_SCHEME, strlen(BUCKET_SCHEME)) != 0)
        return err_set(e, ERR_CONFIG,
                       "expected a folder or s3://BUCKET/PATH; name a server in AWS_ENDPOINT_URL");
    const char *bucket = text + strlen(BUCKET_SCHEME);
    size_t len = strlen(bucket);
    while (len > 0 && bucket[len - 1] == '/')
        len--;
    autofree char *rest = xstrndup(bucket, len);
    const char *path = rest + strspn(rest, ALPHANUMERIC "._-");
    if (!strspn(rest, ALPHANUMERIC) || (*path && *path != '/'))
        return err_set(e, ERR_CONFIG,
                       "s3:// must be followed by a bucket's name; give the server in "
                       "AWS_ENDPOINT_URL, and keys in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    if (len > URL_MAX || !is_valid_path(path))
        return err_set(e, ERR_CONFIG,
                       "the path in a bucket must be UTF-8 of at most %d bytes, without control "
                       "characters, //, /./ or /../",
                       URL_MAX);
    *ret = xasprintf(BUCKET_SCHEME "%s", rest);
    return 0;
}
