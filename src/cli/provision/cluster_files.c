#include "cli/provision/cluster_files.h"

#include <arpa/inet.h>
#include <assert.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/log.h"

#define CLIENT_PORT 2379
#define PEER_PORT 2380
#define FILE_MAX ((size_t)1 << 20)
#define NAME_CHARS "abcdefghijklmnopqrstuvwxyz0123456789-"
#define ADDRESS_CHARS NAME_CHARS "ABCDEFGHIJKLMNOPQRSTUVWXYZ._"
#define ANY_LISTENER "https://0.0.0.0:" /* a placeholder that release 0.1.0 can use unchanged */

int cluster_read_json(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf file = BUF_INIT(FILE_MAX);
    autobuf struct buf storage = BUF_INIT(2 * FILE_MAX);
    struct slice text;
    int rc = fs_read_path(path, file.max, &file, e);
    if (rc < 0)
        return rc;
    rc = text_decode(buf_str(&file), file.len, &storage, &text, e);
    if (rc >= 0)
        rc = json_parse(text.data, text.len, ret, e);
    return rc < 0 && e ? err_wrap(e, "%s", path) : rc;
}

int cluster_write_file(const char *dir, const char *name, const char *text, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", dir, name);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

int cluster_write_json(const char *dir, const char *name, const json_t *value, struct err *e)
{
    autofree char *text = json_text(value);
    return cluster_write_file(dir, name, text, e);
}

void cluster_copy_hash_seed(const char *from_dir, const char *to_dir)
{
    struct err e = {0};
    autofree char *path = xasprintf("%s/hashseed", from_dir);
    autobuf struct buf seed = BUF_INIT(FILE_MAX);
    if (fs_read_path(path, seed.max, &seed, &e) < 0 ||
        cluster_write_file(to_dir, "hashseed", buf_str(&seed), &e) < 0)
        log_warn("cannot share the hash seed; the order of sets may differ between jobs", "reason",
                 e.msg, NULL);
}

/* ---- init ---- */

static const char *host_field(const json_t *hosts, size_t index, const char *field)
{
    return json_get_str(json_array_get(hosts, index), field, "");
}

static int add_host(const char *text, json_t *hosts, struct err *e)
{
    size_t length = strcspn(text, "=");
    const char *address = text[length] ? text + length + 1 : text;
    if (!length || length > 63 || strspn(text, NAME_CHARS) != length || !*address)
        return err_set(e, ERR_INVALID,
                       "%s: specify a host as NAME or NAME=ADDRESS; NAME may contain lowercase "
                       "letters, digits and dashes",
                       text);
    if (strchr(address, ':'))
        return err_set(e, ERR_INVALID,
                       "%s: specify the address without a port; for IPv6, use a host name", text);
    if (address[strspn(address, ADDRESS_CHARS)] || strlen(address) > 253)
        return err_set(e, ERR_INVALID,
                       "%.100s: not an IP address or host name; separate hosts with spaces",
                       address);
    autofree char *name = xstrndup(text, length);
    for (size_t i = 0; i < json_array_size(hosts); i++) {
        const char *known = host_field(hosts, i, "address");
        if (strcmp(host_field(hosts, i, "node"), name) != 0)
            continue;
        return strcmp(known, address) == 0
                   ? 0
                   : err_set(e, ERR_INVALID, "host %s already has the address %s", name, known);
    }
    json_array_append_new(hosts, json_pack("{s:s,s:s}", "node", name, "address", address));
    return 0;
}

int cluster_parse_hosts(const struct cli *c, json_t *hosts, struct err *e)
{
    int rc = 0;
    for (int i = 1; i < c->noperands && rc == 0; i++)
        rc = add_host(c->operands[i], hosts, e);
    return rc;
}

char *cluster_etcd_url(const json_t *hosts, size_t members)
{
    struct buf url = BUF_INIT(FILE_MAX);
    buf_add(&url, "etcd://");
    for (size_t i = 0; i < members; i++)
        buf_add(&url, "%s%s:%d", i ? "," : "", host_field(hosts, i, "address"), CLIENT_PORT);
    return buf_steal(&url);
}

static void add_tls_section(struct buf *config, const char *listener, const char *trusted)
{
    buf_add(config,
            "%s-transport-security:\n  client-cert-auth: true\n  trusted-ca-file: {DIR}/%s\n"
            "  cert-file: {DIR}/node.crt\n  key-file: {DIR}/node.key\n",
            listener, trusted);
}

char *cluster_etcd_config(const json_t *hosts, size_t members, size_t index, bool is_site)
{
    assert(index < members);
    struct buf config = BUF_INIT(FILE_MAX);
    const char *address = host_field(hosts, index, "address");
    buf_add(&config,
            "name: %s\ndata-dir: {DIR}/etcd\n"
            "listen-client-urls: " ANY_LISTENER "%d\nadvertise-client-urls: https://%s:%d\n"
            "listen-peer-urls: " ANY_LISTENER "%d\ninitial-advertise-peer-urls: https://%s:%d\n"
            "heartbeat-interval: 50\nelection-timeout: 500\n"
            "max-txn-ops: 10000\nmax-request-bytes: 10485760\nenable-grpc-gateway: true\n"
            "quota-backend-bytes: 8589934592\n"
            "auto-compaction-mode: revision\nauto-compaction-retention: \"10000\"\n"
            "initial-cluster: ",
            host_field(hosts, index, "node"), CLIENT_PORT, address, CLIENT_PORT, PEER_PORT, address,
            PEER_PORT);
    for (size_t i = 0; i < members; i++)
        buf_add(&config, "%s=https://%s:%d%s", host_field(hosts, i, "node"),
                host_field(hosts, i, "address"), PEER_PORT, i + 1 < members ? "," : "\n");
    add_tls_section(&config, "client", is_site ? "clients.crt" : "ca.crt");
    add_tls_section(&config, "peer", "ca.crt");
    /* Random 256-bit passwords need no slow hash, and all users log in at once after a failure. */
    if (is_site)
        buf_add(&config, "bcrypt-cost: 4\n");
    return buf_steal(&config);
}

int cluster_load_authority(const char *dir, const char *stem, const char *name,
                           struct link_identity *ret, struct err *e)
{
    autofree char *key_path = xasprintf("%s/%s.key", dir, stem);
    autofree char *cert_path = xasprintf("%s/%s.crt", dir, stem);
    autobuf struct buf key = BUF_INIT(FILE_MAX);
    autobuf struct buf cert = BUF_INIT(FILE_MAX);
    int rc = fs_read_path(key_path, key.max, &key, e);
    if (rc == 0)
        rc = fs_read_path(cert_path, cert.max, &cert, e);
    if (rc == 0)
        *ret = (struct link_identity){buf_steal(&key), buf_steal(&cert)};
    if (rc != ERR_NOT_FOUND || key.len) /* an existing key is never replaced */
        return rc;
    rc = link_identity_new(NULL, name, NULL, ret, e);
    if (rc == 0)
        rc = fs_write_path(cert_path, ret->certificate, strlen(ret->certificate), 0600, e);
    return rc < 0 ? rc : fs_write_path(key_path, ret->key, strlen(ret->key), 0600, e);
}

int cluster_write_join_file(const char *dir, const struct link_identity *authority,
                            const json_t *host, const json_t *settings, struct err *e)
{
    struct link_identity own = {0};
    const char *node = json_get_str(host, "node", "");
    const char *address = json_get_str(host, "address", "");
    int rc = link_identity_new(authority, node, address, &own, e);
    if (rc < 0)
        return rc;
    autojson json_t *join =
        json_pack("{s:s,s:s,s:s,s:s,s:s}", "node", node, "address", address, "key", own.key,
                  "certificate", own.certificate, "authority", authority->certificate);
    json_object_update_new(join, json_deep_copy(settings));
    link_identity_free(&own);
    autofree char *name = xasprintf("%s.join", node);
    return cluster_write_json(dir, name, join, e);
}

/* ---- join ---- */

/* NULL unless `text` is an IP address. */
static char *format_ip_address(const char *text)
{
    struct in6_addr parsed;
    if (inet_pton(AF_INET, text, &parsed) == 1)
        return xstrdup(text);
    return inet_pton(AF_INET6, text, &parsed) == 1 ? xasprintf("[%s]", text) : NULL;
}

/* Skips addresses that other hosts cannot use: Debian maps a host's own name to 127.0.1.1. */
static char *resolve_routable_address(const char *name)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    char *found = NULL;
    if (getaddrinfo(name, NULL, &hints, &list) != 0)
        return NULL;
    for (const struct addrinfo *a = list; a && !found; a = a->ai_next) {
        char text[NI_MAXHOST];
        if (getnameinfo(a->ai_addr, a->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST) ==
                0 &&
            !text_starts_with(text, "127.") && strcmp(text, "::1") != 0)
            found = format_ip_address(text);
    }
    freeaddrinfo(list);
    return found;
}

int cluster_bind_address(const struct cli *c, const char *address, char **ret, struct err *e)
{
    const char *given = cli_value(c, "bind");
    if (!strcmp(address, "localhost"))
        address = "127.0.0.1";
    *ret = format_ip_address(given ? given : address);
    if (!*ret && given)
        return err_set(e, ERR_INVALID, "--bind: \"%.64s\" is not an IP address", given);
    if (!*ret)
        *ret = resolve_routable_address(address);
    if (!*ret) {
        fprintf(stderr,
                "%s does not resolve to a network address on this host; listening on all "
                "interfaces. Use --bind to select one.\n",
                address);
        *ret = xstrdup("0.0.0.0");
    }
    return 0;
}

static char *build_meta_url(const json_t *join, const char *dir)
{
    const char *url = json_get_str(join, "meta", "");
    const char *user = json_get_str(join, "etcd_user", NULL);
    if (text_starts_with(url, "node://"))
        return xasprintf("%s?key=%s/node.pem", url, dir);
    if (user)
        return xasprintf("%s?ca=%s/etcd-ca.crt&cert=%s/client.crt&key=%s/"
                         "client.key&user=%s&password-file=%s/password",
                         url, dir, dir, dir, user, dir);
    if (json_get_bool(join, "tls", 0))
        return xasprintf("%s?ca=%s/ca.crt&cert=%s/node.crt&key=%s/node.key", url, dir, dir, dir);
    return xstrdup(url);
}

int cluster_install_keys(const json_t *join, const char *dir, char **ret_meta, struct err *e)
{
    static const struct {
        const char *field, *file;
    } files[] = {
        {"key", "node.key"},
        {"certificate", "node.crt"},
        {"authority", "ca.crt"},
        {"etcd_authority", "etcd-ca.crt"},
        {"etcd_clients", "clients.crt"},
        {"etcd_key", "client.key"},
        {"etcd_certificate", "client.crt"},
        {"etcd_password", "password"},
    };
    int rc = 0;
    for (size_t i = 0; i < COUNTOF(files) && rc == 0; i++) {
        const char *text = json_get_str(join, files[i].field, NULL);
        rc = text ? cluster_write_file(dir, files[i].file, text, e) : 0;
    }
    if (rc == 0 && json_object_get(join, "key")) {
        autofree char *bundle = xasprintf(
            "%s%s%s%s", json_get_str(join, "key", ""), json_get_str(join, "certificate", ""),
            json_get_str(join, "authority", ""), json_get_str(join, "secret", ""));
        rc = cluster_write_file(dir, "node.pem", bundle, e);
    }
    if (rc == 0)
        *ret_meta = build_meta_url(join, dir);
    return rc;
}

static char *replace_all(const char *text, const char *from, const char *to)
{
    struct buf result = BUF_INIT(BUF_DEFAULT_MAX);
    for (const char *at; (at = strstr(text, from)); text = at + strlen(from))
        buf_add(&result, "%.*s%s", (int)(at - text), text, to);
    buf_add(&result, "%s", text);
    return buf_steal(&result);
}

int cluster_install_etcd(const json_t *join, const char *dir, const char *bind, struct err *e)
{
    const char *template = json_get_str(join, "etcd", NULL);
    if (!template)
        return 0;
    autofree char *listener = xasprintf("https://%s:", bind);
    autofree char *bound = replace_all(template, ANY_LISTENER, listener);
    autofree char *config = replace_all(bound, "{DIR}", dir);
    return cluster_write_file(dir, "etcd.yml", config, e);
}
