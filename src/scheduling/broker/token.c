#include "broker/token.h"

#include <string.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/sys.h"
#include "lease/broker_protocol.h"

static int decode_base64url(const char *text, size_t length, struct buf *out)
{
    autofree char *padded = xasprintf("%.*s===", (int)length, text);
    for (size_t i = 0; i < length; i++) {
        if (padded[i] == '-')
            padded[i] = '+';
        else if (padded[i] == '_')
            padded[i] = '/';
    }
    return base64_decode(padded, (length + 3) / 4 * 4, out);
}

/* The header is never consulted, so a token cannot choose a weaker algorithm. */
static bool is_signed(const char *token, const char *last_dot, const char *key)
{
    char expected[SHA256_HEX], given[SHA256_HEX];
    autobuf struct buf signature = BUF_INIT(BROKER_TOKEN_MAX);
    struct slice signed_part = {token, (size_t)(last_dot - token)};
    if (decode_base64url(last_dot + 1, strlen(last_dot + 1), &signature) < 0 ||
        signature.len != SHA256_BYTES)
        return false;
    for (size_t i = 0; i < SHA256_BYTES; i++)
        snprintf(given + 2 * i, 3, "%02x", ((const unsigned char *)signature.data)[i]);
    hmac_sha256_hex(key, strlen(key), &signed_part, 1, expected);
    return crypto_streq(expected, given);
}

/* Names appear in logs and metrics, and the scheduler marks groups with a leading @. */
static bool is_valid_name(const json_t *value)
{
    const char *name = json_string_value(value);
    size_t length = json_string_length(value);
    if (!length || length > TOKEN_NAME_MAX || *name == '@')
        return false;
    for (size_t i = 0; i < length; i++)
        if ((unsigned char)name[i] < ' ')
            return false;
    return true;
}

static bool are_valid_claims(const json_t *claims)
{
    const json_t *groups = json_object_get(claims, "groups");
    json_foreach_item(group, groups)
        if (!json_is_string(group))
            return false;
    return json_is_array(groups) && is_valid_name(json_object_get(claims, "sub")) &&
           is_valid_name(json_object_get(claims, "pod")) && json_get_int(claims, "iat", 0) > 0 &&
           json_get_int(claims, "exp", 0) > 0 &&
           !strcmp(json_get_str(claims, "aud", ""), TOKEN_AUDIENCE);
}

int token_verify(const char *token, const char *key, int64_t now_s, json_t **ret_claims,
                 struct err *e)
{
    const char *first_dot = strchr(token, '.'), *last_dot = strrchr(token, '.');
    autobuf struct buf payload = BUF_INIT(BROKER_TOKEN_MAX);
    autojson json_t *claims = NULL;
    char when[SYS_TIME_MAX];
    if (first_dot == last_dot || strlen(token) > BROKER_TOKEN_MAX)
        return err_set(e, ERR_DENIED, "the token is malformed");
    if (!is_signed(token, last_dot, key))
        return err_set(e, ERR_DENIED, "the token was not signed with this broker's key");
    if (decode_base64url(first_dot + 1, (size_t)(last_dot - first_dot - 1), &payload) < 0 ||
        json_parse(buf_str(&payload), payload.len, &claims, NULL) < 0 || !are_valid_claims(claims))
        return err_set(e, ERR_DENIED, "the token has invalid claims");
    int64_t expiry_s = json_get_int(claims, "exp", 0);
    if (expiry_s <= now_s)
        return err_set(e, ERR_DENIED, "the token expired on %.10s",
                       sys_time_iso(expiry_s * 1000000, when));
    *ret_claims = STEAL(claims);
    return 0;
}
