#include "cli/provision/hub_client.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "wire/httpc.h"

#define TIMEOUT_MS 15000
#define TEXT_MAX ((size_t)1 << 16) /* of a token or a response */

static int parse_status(const json_t *answer, struct job_status *ret, struct err *e)
{
    static const struct {
        const char *name;
        enum job_phase phase;
    } phases[] = {{"pending", JOB_PENDING},
                  {"running", JOB_RUNNING},
                  {"ending", JOB_EVICTED},
                  {"evicted", JOB_EVICTED},
                  {"ended", JOB_ENDED}};
    for (size_t i = 0; i < COUNTOF(phases); i++) {
        if (strcmp(phases[i].name, json_get_str(answer, "phase", "")) != 0)
            continue;
        const char *detail = json_get_str(answer, "detail", "");
        ret->phase = phases[i].phase;
        snprintf(ret->detail, sizeof ret->detail, "%s", *detail ? detail : phases[i].name);
        return 0;
    }
    return err_set(e, ERR_UNAVAILABLE, "the Hub's response has no known phase");
}

int hub_client_parse(int status, const void *body, size_t len, struct job_status *ret,
                     struct err *e)
{
    autojson json_t *answer = NULL;
    IGNORE_RESULT(json_parse(body, len, &answer, NULL)); /* a proxy's error page is not JSON */
    if (status / 100 == 2)
        return ret ? parse_status(answer, ret, e) : 0;
    int code = ERR_DENIED;
    if (status == 404)
        code = ERR_NOT_FOUND;
    else if (status == 429 || status >= 500)
        code = ERR_UNAVAILABLE;
    const char *message = json_get_str(answer, "message", "");
    if (!*message)
        return err_set(e, code, "the Hub responded with HTTP status %d", status);
    return err_set(e, code, "%s", message);
}

static int read_authorization(const char *path, char **ret, struct err *e)
{
    autobuf struct buf token = BUF_INIT(TEXT_MAX);
    struct err why = {0};
    if (fs_read_path(path, token.max, &token, &why) < 0)
        return err_set(e, ERR_CONFIG, "cannot read this pod's token: %s", why.msg);
    const char *text = buf_str(&token);
    *ret = xasprintf("Authorization: Bearer %.*s", (int)strcspn(text, "\r\n"), text);
    return 0;
}

int hub_client_call(const struct cli *c, const char *method, const char *id, const json_t *body,
                    struct job_status *ret, struct err *e)
{
    autofree char *authorization = NULL;
    int rc = read_authorization(cli_value(c, "token-file"), &authorization, e);
    if (rc < 0)
        return rc;
    const char *service = cli_value(c, "service");
    size_t len = strlen(service);
    while (len && service[len - 1] == '/')
        len--;
    autofree char *url = xasprintf("%.*s/workers%s%s", (int)len, service, *id ? "/" : "", id);
    autofree char *text = body ? json_text(body) : NULL;
    const char *headers[] = {"Content-Type: application/json", authorization, NULL};
    const struct httpc_request request = {.method = method,
                                          .url = url,
                                          .headers = headers,
                                          .body = text,
                                          .body_len = text ? strlen(text) : 0,
                                          .timeout_ms = TIMEOUT_MS,
                                          .max_body = TEXT_MAX,
                                          .direct = 1};
    struct httpc_response response = {0};
    struct err why = {0};
    rc = httpc_call(&request, &response, &why);
    if (rc < 0)
        return err_set(e, rc == ERR_INVALID || rc == ERR_UNSUPPORTED ? ERR_CONFIG : ERR_UNAVAILABLE,
                       "cannot reach the Hub: %s", why.msg);
    rc = hub_client_parse(response.status, buf_str(&response.body), response.body.len, ret, e);
    buf_free(&response.body);
    return rc;
}
