#include "cli/core/api.h"

#include <string.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "wire/httpc.h"

#define INFO_MAX ((size_t)1 << 16)

int api_daemon(const struct cli *c, json_t **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/run/reitosd.json", c->conf.data);
    autobuf struct buf text = BUF_INIT(INFO_MAX);
    int r = fs_read_path(path, INFO_MAX, &text, e);
    if (r == ERR_NOT_FOUND)
        return err_set(e, ERR_UNAVAILABLE,
                       "no daemon is running for %s; start one with reitos up, or "
                       "select a running one with --data",
                       c->conf.data);
    if (r >= 0)
        r = json_parse(buf_str(&text), text.len, ret, e);
    return r < 0 ? err_wrap(e, "%s", path) : 0;
}

/* "unix:/path/of.sock/base/" is the socket's path followed by the base URL: the longest leading
 * part that is a socket is the path. Heap; NULL when there is none. */
static char *socket_of(const char *url)
{
    char *path = xstrdup(url + strlen("unix:"));
    for (char *end = path + strlen(path); end > path; end--) {
        struct stat st;
        *end = 0;
        if (stat(path, &st) == 0 && S_ISSOCK(st.st_mode))
            return path;
    }
    free(path);
    return NULL;
}

/* Where `path` of the API is. Both heap; *ret_socket NULL for TCP. */
static int target_of(const char *url, const char *path, char **ret_url, char **ret_socket,
                     struct err *e)
{
    int is_unix = !strncmp(url, "unix:", 5);
    autofree char *sock = is_unix ? socket_of(url) : NULL;
    if (is_unix && !sock)
        return err_set(e, ERR_UNAVAILABLE, "%s: no such socket", url);
    *ret_url = is_unix
                   ? xasprintf("http://localhost%s%s", url + strlen("unix:") + strlen(sock), path)
                   : xasprintf("%s%s", url, path);
    *ret_socket = STEAL(sock);
    return 0;
}

static int read_answer(const struct httpc_response *a, const char *url, json_t **ret, struct err *e)
{
    int rc = json_parse(buf_str(&((struct httpc_response *)a)->body), a->body.len, ret, NULL);
    if (a->status == 204)
        return 0;
    if (a->status >= 200 && a->status < 300)
        return rc < 0 ? err_set(e, ERR_PROTOCOL, "%s returned a response that is not JSON", url)
                      : 0;
    return err_set(
        e,
        a->status == 404   ? ERR_NOT_FOUND
        : a->status == 400 ? ERR_INVALID
        : a->status == 409 ? ERR_CONFLICT
                           : ERR_UNAVAILABLE,
        "%s", json_get_str(rc < 0 ? NULL : *ret, "message", "the daemon rejected the request"));
}

int api_call(const struct cli *c, const char *method, const char *path, const json_t *body,
             json_t **ret, struct err *e)
{
    autojson json_t *info = NULL;
    autojson json_t *answer = NULL;
    autofree char *url = NULL, *sock = NULL;
    int rc = api_daemon(c, &info, e);
    if (rc < 0 || (rc = target_of(json_get_str(info, "url", ""), path, &url, &sock, e)) < 0)
        return rc;
    const char *token = json_get_str(info, "token", "");
    autofree char *auth = xasprintf("Authorization: token %s", token);
    autofree char *text = body ? json_text(body) : NULL;
    const char *headers[] = {"Content-Type: application/json", *token ? auth : NULL, NULL};
    struct httpc_request q = {.method = method,
                              .url = url,
                              .headers = headers,
                              .body = text,
                              .body_len = text ? strlen(text) : 0,
                              .timeout_ms = body ? API_WORK_MS : API_MS,
                              .unix_socket = sock,
                              .own = 1};
    struct httpc_response a = {0};
    rc = httpc_call(&q, &a, e);
    if (rc < 0)
        return err_wrap(e, "the daemon (process %lld)", (long long)json_get_int(info, "pid", 0));
    rc = read_answer(&a, url, &answer, e);
    buf_free(&a.body);
    if (rc >= 0)
        *ret = STEAL(answer);
    return rc;
}
