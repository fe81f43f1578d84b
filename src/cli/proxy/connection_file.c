#include "cli/proxy/connection_file.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/json.h"

static const char *const port_names[SOCK_COUNT] = {
    [SOCK_SHELL] = "shell_port", [SOCK_CONTROL] = "control_port", [SOCK_STDIN] = "stdin_port",
    [SOCK_IOPUB] = "iopub_port", [SOCK_HB] = "hb_port",
};

/* Borrows a key, or NULL if it is absent or null. Another type must not pass for an absent key. */
static int get_key(const json_t *json, const char *name, const char **ret, struct err *e)
{
    const json_t *value = json_object_get(json, name);
    const char *text = json_string_value(value);
    if (value && !json_is_null(value) && (!text || strlen(text) != json_string_length(value)))
        return err_set(e, ERR_CONFIG, "%s is not text", name);
    *ret = text;
    return 0;
}

static int parse_signing(const json_t *json, struct connection_file *f, struct err *e)
{
    const char *scheme = json_get_str(json, "signature_scheme", "hmac-sha256"), *key = NULL;
    if (strcmp(scheme, "hmac-sha256") != 0)
        return err_set(e, ERR_CONFIG, "unknown signature_scheme %.40s", scheme);
    int r = get_key(json, "key", &key, e);
    if (r >= 0)
        f->key = xstrdup(key ? key : "");
    return r;
}

static int parse_encryption(const json_t *json, struct connection_file *f, struct err *e)
{
    const char *public_key = NULL, *secret_key = NULL;
    int r = get_key(json, "curve_publickey", &public_key, e);
    if (r >= 0)
        r = get_key(json, "curve_secretkey", &secret_key, e);
    if (r < 0 || (!public_key && !secret_key))
        return r;
    if (!public_key || !secret_key)
        return err_set(e, ERR_CONFIG, "%s is missing; encryption needs both CurveZMQ keys",
                       public_key ? "curve_secretkey" : "curve_publickey");
    f->is_encrypted = true;
    return zcurve_init(&f->curve, public_key, secret_key, e);
}

static int parse_endpoint(const json_t *json, const char *port_name, char **ret, struct err *e)
{
    const char *transport = json_get_str(json, "transport", "tcp");
    const char *ip = json_get_str(json, "ip", "127.0.0.1");
    long long port = json_get_int(json, port_name, 0);
    if (port <= 0 || port > 65535)
        return err_set(e, ERR_CONFIG, "%s is missing or not a port number", port_name);
    if (!strcmp(transport, "ipc"))
        *ret = xasprintf("ipc://%s-%lld", ip, port);
    else if (!strcmp(transport, "tcp"))
        *ret = xasprintf("tcp://%s:%lld", ip, port);
    else
        return err_set(e, ERR_CONFIG, "unknown transport %.40s", transport);
    return 0;
}

int connection_file_parse(const char *text, size_t len, struct connection_file *ret, struct err *e)
{
    autojson json_t *json = NULL;
    struct connection_file f = {0};
    int r = json_parse(text, len, &json, e);
    if (r >= 0)
        r = parse_signing(json, &f, e);
    if (r >= 0)
        r = parse_encryption(json, &f, e);
    for (int i = 0; r >= 0 && i < SOCK_COUNT; i++)
        r = parse_endpoint(json, port_names[i], &f.endpoints[i], e);
    if (r < 0) {
        connection_file_free(&f);
        return r;
    }
    f.kernel_name = xstrdup(json_get_str(json, "kernel_name", ""));
    *ret = f;
    return 0;
}

void connection_file_free(struct connection_file *f)
{
    for (int i = 0; i < SOCK_COUNT; i++)
        free(f->endpoints[i]);
    free(f->key);
    free(f->kernel_name);
    *f = (struct connection_file){0};
}
