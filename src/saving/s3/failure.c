#include "s3/failure.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/formats/utf8.h"
#include "s3/client.h"
#include "s3/xml.h"

#define CODE_MAX 48
#define MESSAGE_MAX 500
#define KEY_START 8 /* bytes by which a key is recognized, even if it is abridged */
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"

struct rule {
    const char *codes; /* alternatives; NULL: the rule applies to `status` */
    int status;
    int error;
    enum remedy remedy;
    const char *text;
};

static const char is_full[] = "the bucket is full or over its quota";
static const char is_busy[] = "the server is limiting the rate of requests";
static const char has_failed[] = "the server failed";
static const char is_absent[] = "the object does not exist";

/* The first match applies. */
static const struct rule rules[] = {
    {"ExpiredToken|TokenRefreshRequired|InvalidToken|InvalidTokenId", 0, ERR_DENIED,
     REMEDY_RENEW_KEYS, "the session token has expired or is invalid; renew the credentials"},
    {"InvalidAccessKeyId|SignatureDoesNotMatch", 0, ERR_DENIED, REMEDY_RENEW_KEYS,
     "the server does not accept the access key; check the key and the endpoint"},
    {"RequestTimeTooSkewed", 0, ERR_DENIED, REMEDY_NONE,
     "this machine's clock differs from the server's; set the clock"},
    {"NoSuchBucket", 0, ERR_CONFIG, REMEDY_NONE,
     "the bucket does not exist; create it, or check its name and the endpoint"},
    {"NoSuchKey|NoSuchUpload", 0, ERR_NOT_FOUND, REMEDY_NONE, is_absent},
    {"QuotaExceeded|InsufficientStorage|XMinioStorageFull|XMinioAdminBucketQuotaExceeded", 0,
     ERR_FULL, REMEDY_NONE, is_full},
    {"SlowDown|Throttling|ThrottlingException|TooManyRequests", 0, ERR_TIMEOUT, REMEDY_REPEAT,
     is_busy},
    {"ConditionalRequestConflict|OperationAborted", 0, ERR_TIMEOUT, REMEDY_REPEAT,
     "another request was changing the object"},
    {"RequestTimeout|IncompleteBody|BadDigest|XAmzContentSHA256Mismatch", 0, ERR_TIMEOUT,
     REMEDY_REPEAT, "the request did not arrive intact"},
    {"InternalError|ServiceUnavailable", 0, ERR_TIMEOUT, REMEDY_REPEAT, has_failed},
    {"PreconditionFailed", 0, ERR_EXISTS, REMEDY_NONE, "another writer has changed the object"},
    {NULL, 401, ERR_DENIED, REMEDY_RENEW_KEYS, "the server does not accept the access key"},
    {NULL, 403, ERR_DENIED, REMEDY_RENEW_KEYS,
     "access is denied; the key must be allowed to list, get, put and delete objects there"},
    {NULL, 408, ERR_TIMEOUT, REMEDY_REPEAT, "the request did not arrive in time"},
    {NULL, 412, ERR_EXISTS, REMEDY_NONE, "another writer has changed the object"},
    {NULL, 429, ERR_TIMEOUT, REMEDY_REPEAT, is_busy},
    {NULL, 501, ERR_UNSUPPORTED, REMEDY_NONE, "the server does not implement the request"},
    {NULL, 507, ERR_FULL, REMEDY_NONE, is_full},
};

/* Heap; "" if the response has no code, or one that looks like none. */
static char *read_code(const struct httpc_response *r)
{
    struct xml_element error;
    autofree char *code =
        xml_root(&r->body, "Error", &error) ? xml_trimmed_text(&error, "Code") : NULL;
    if (!code || strlen(code) > CODE_MAX || code[strspn(code, LETTERS "256.")])
        return xstrdup("");
    return STEAL(code);
}

static bool has_key(const char *word, const struct credentials *keys)
{
    const char *values[] = {keys->key_id, keys->secret, keys->token};
    for (size_t i = 0; i < COUNTOF(values); i++)
        if (values[i] && memmem(word, strlen(word), values[i], strnlen(values[i], KEY_START)))
            return true;
    return false;
}

static bool is_printable(const char *word)
{
    for (const char *c = word; *c; c++)
        if ((unsigned char)*c < ' ' || *c == 0x7f)
            return false;
    return utf8_valid(word, strlen(word));
}

/* Returns the server's explanation as one bounded line without keys. Heap; "" if there is none. */
static char *read_message(const struct httpc_response *r, const struct credentials *keys)
{
    struct xml_element error;
    if (!xml_root(&r->body, "Error", &error))
        return xstrdup("");
    autofree char *text = xml_trimmed_text(&error, "Message");
    autobuf struct buf line = BUF_INIT(BUF_DEFAULT_MAX);
    for (char *rest = text; rest;) {
        const char *word = strsep(&rest, " ");
        if (has_key(word, keys) || !is_printable(word))
            word = "***";
        if (line.len + strlen(word) > MESSAGE_MAX) {
            buf_add(&line, "...");
            break;
        }
        buf_add(&line, "%s%s", line.len ? " " : "", word);
    }
    return xstrdup(buf_str(&line));
}

/* A 404 without a code may come from a proxy, and must not look like a lost object. */
static struct rule find_rule(int status, const char *code)
{
    for (size_t i = 0; i < COUNTOF(rules); i++) {
        const struct rule *rule = &rules[i];
        if (rule->codes ? text_is_one_of(code, strlen(code), rule->codes) : rule->status == status)
            return *rule;
    }
    if (status >= 500)
        return (struct rule){NULL, 0, ERR_TIMEOUT, REMEDY_REPEAT, has_failed};
    if (status / 100 == 2 && !*code)
        return (struct rule){NULL, 0, ERR_PROTOCOL, REMEDY_REPEAT,
                             "the response is incomplete, or not from an S3 server"};
    return (struct rule){NULL, 0, ERR_PROTOCOL, REMEDY_NONE,
                         "the server refused the request; check the endpoint and the region"};
}

int failure_of(const struct httpc_response *r, const char *result, const struct credentials *keys,
               enum remedy *ret_remedy, struct err *e)
{
    struct xml_element element;
    if (r->status / 100 == 2 && (!result || xml_result(&r->body, result, &element)))
        return 0;
    autofree char *code = read_code(r);
    struct rule rule = find_rule(r->status, code);
    *ret_remedy = rule.remedy;
    autofree char *message = read_message(r, keys);
    if (strstr(message, "kms:") || text_starts_with(code, "KMS."))
        rule.text = "the bucket's encryption key cannot be used; check its state and permissions";
    autofree char *quote = *message ? xasprintf(S3_SERVER_SAYS "\"%s\"", message) : xstrdup("");
    return err_set(e, rule.error, "%s (HTTP %d%s%s)%s", rule.text, r->status, *code ? " " : "",
                   code, quote);
}

char *failure_region(const struct httpc_response *r)
{
    struct xml_element error;
    if (r->status != 301 && r->status != 307 && r->status != 400)
        return NULL;
    char *region = httpc_header(r, "x-amz-bucket-region");
    if (!region && xml_root(&r->body, "Error", &error))
        region = xml_text(&error, "Region");
    return region;
}
