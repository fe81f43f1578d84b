#include "s3/credentials.h"

#include <string.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "base/formats/timestamp.h"
#include "base/process/child.h"

#define PROCESS_S 60
#define OUTPUT_MAX ((size_t)1 << 20)

struct credentials credentials_copy(const struct credentials *c)
{
    return (struct credentials){xstrdup(c->key_id), xstrdup(c->secret), xstrdup(c->token),
                                c->expires_us};
}

bool credentials_equal(const struct credentials *a, const struct credentials *b)
{
    if (strcmp(a->key_id, b->key_id) != 0 || strcmp(a->secret, b->secret) != 0)
        return false;
    return !strcmp(a->token ? a->token : "", b->token ? b->token : "");
}

void credentials_free(struct credentials *c)
{
    free(c->key_id);
    free(c->secret);
    free(c->token);
    *c = (struct credentials){0};
}

/* The ID and the token become parts of headers. */
static bool is_printable(const char *text)
{
    for (; text && *text; text++)
        if (*text < ' ' || *text > '~')
            return false;
    return true;
}

static int take_keys(const char *source, const char *key_id, const char *secret, const char *token,
                     struct credentials *ret, struct err *e)
{
    if (!key_id || !secret)
        return err_set(e, ERR_CONFIG, "%s lacks the %s", source,
                       key_id ? "secret access key" : "access key ID");
    if (!is_printable(key_id) || !is_printable(secret) || !is_printable(token))
        return err_set(e, ERR_CONFIG, "a key in %s has a line break or a character outside ASCII",
                       source);
    *ret = (struct credentials){xstrdup(key_id), xstrdup(secret), xstrdup(token), 0};
    return 0;
}

/* ---- credential_process ---- */

int credentials_parse(struct slice output, struct credentials *ret, struct err *e)
{
    static const char source[] = "the output of credential_process";
    autojson json_t *value = json_loadb(output.data, output.len, 0, NULL);
    if (json_get_int(value, "Version", 0) != 1)
        return err_set(e, ERR_CONFIG, "%s is not a JSON object with \"Version\": 1", source);
    const char *expiration = profile_value(value, "Expiration");
    int64_t expires_us = expiration ? timestamp_parse(expiration, DATE_DAY_FIRST) : 0;
    if (expires_us < 0)
        return err_set(e, ERR_CONFIG, "\"Expiration\" in %s is not an ISO 8601 time", source);
    int rc = take_keys(source, profile_value(value, "AccessKeyId"),
                       profile_value(value, "SecretAccessKey"),
                       profile_value(value, "SessionToken"), ret, e);
    if (rc == 0)
        ret->expires_us = expires_us;
    return rc;
}

/* Copies a word to *out and advances both. Returns false if a quote or escape is not finished. */
static bool read_word(const char **in, char **out)
{
    const char *p = *in;
    char quote = 0;
    for (; *p && (quote || !strchr(" \t", *p)); p++) {
        if (*p == '\\' && quote != '\'') {
            if (!*++p)
                return false;
            if (quote && !strchr("\"\\", *p))
                *(*out)++ = '\\';
            *(*out)++ = *p;
        } else if (*p == quote) {
            quote = 0;
        } else if (!quote && strchr("\"'", *p)) {
            quote = *p;
        } else {
            *(*out)++ = *p;
        }
    }
    *(*out)++ = 0;
    *in = p;
    return !quote;
}

char **credentials_split_command(const char *command)
{
    size_t len = strlen(command), slots = len / 2 + 2, n = 0;
    autofree char **words = xcalloc(1, slots * sizeof *words + len + 1);
    char *out = (char *)(words + slots);
    while (*(command += strspn(command, " \t"))) {
        words[n++] = out;
        if (!read_word(&command, &out))
            return NULL;
    }
    return n ? STEAL(words) : NULL;
}

/* Neither the arguments nor the standard error reach a message or the log: both may hold keys. */
static int run_process(const char *command, struct credentials *ret, struct err *e)
{
    autofree char **argv = credentials_split_command(command);
    autobuf struct buf output = BUF_INIT(OUTPUT_MAX);
    struct err why;
    int status;
    if (!argv)
        return err_set(e, ERR_CONFIG, "credential_process has an unclosed quote");
    struct child child = {.argv = (const char *const *)argv,
                          .input = "/dev/null",
                          .output = &output,
                          .discards_errors = true,
                          .unblocks_signals = true,
                          .timeout_s = PROCESS_S};
    if (strchr(argv[0], '='))
        return err_set(e, ERR_CONFIG, "credential_process must start with a program, not NAME=");
    if (child_run(&child, &status, &why) < 0)
        return err_set(e, ERR_CONFIG, "credential_process: %s", why.msg);
    if (!WIFEXITED(status) || WEXITSTATUS(status) != 0)
        return err_set(e, ERR_CONFIG, "credential_process %s failed; run it to see why", argv[0]);
    return credentials_parse((struct slice){buf_str(&output), output.len}, ret, e);
}

/* ---- the search ---- */

static int take_section(const struct profile *p, const json_t *section, struct credentials *ret,
                        struct err *e)
{
    autofree char *source = xasprintf("the profile %s", p->name);
    const char *token = profile_value(section, "aws_session_token");
    if (!token) /* its older name, which some login tools still write */
        token = profile_value(section, "aws_security_token");
    return take_keys(source, profile_value(section, "aws_access_key_id"),
                     profile_value(section, "aws_secret_access_key"), token, ret, e);
}

/* Keys beside these settings belong to another identity than the one that the user means. */
static const char *find_unsupported(const struct profile *p)
{
    static const char *const names[] = {"role_arn", "sso_session", "sso_start_url"};
    for (size_t i = 0; i < COUNTOF(names); i++)
        if (profile_setting(p, NULL, names[i]))
            return names[i];
    return NULL;
}

int credentials_load(const struct profile *p, struct credentials *ret, struct err *e)
{
    const char *key_id = profile_variable("AWS_ACCESS_KEY_ID");
    const char *token = profile_variable("AWS_SESSION_TOKEN");
    if (!token)
        token = profile_variable("AWS_SECURITY_TOKEN");
    if (key_id)
        return take_keys("the environment", key_id, profile_variable("AWS_SECRET_ACCESS_KEY"),
                         token, ret, e);
    const char *unsupported = find_unsupported(p);
    const char *command = profile_setting(p, NULL, "credential_process");
    if (unsupported && !command)
        return err_set(e, ERR_CONFIG,
                       "the profile %s uses %s, which REITOS cannot; select a profile with "
                       "`credential_process = aws configure export-credentials --profile %s`",
                       p->name, unsupported, p->name);
    if (!unsupported && profile_value(p->credentials, "aws_access_key_id"))
        return take_section(p, p->credentials, ret, e);
    if (command)
        return run_process(command, ret, e);
    if (profile_value(p->config, "aws_access_key_id"))
        return take_section(p, p->config, ret, e);
    return err_set(e, ERR_CONFIG,
                   "no access key was found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
                   "add them or a credential_process to the profile %s in ~/.aws",
                   p->name);
}
