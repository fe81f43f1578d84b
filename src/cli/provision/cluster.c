/* reitos cluster: sets up several nodes. init makes one file for each host, join installs it there.
 * Nodes that come and go: noderun.c, slurm.c.
 */
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/shell_word.h"
#include "cli/core/cli.h"
#include "cli/provision/cluster.h"
#include "cli/provision/cluster_files.h"
#include "wire/link_keys.h"

#define NODES_PORT 8889

static size_t members_of(const json_t *hosts)
{
    return MIN(json_array_size(hosts), ETCD_MEMBERS_MAX);
}

const char *cluster_folder(const struct cli *c)
{
    if (cli_given(c, "background") || cli_given(c, "kubernetes"))
        return c->conf.mirror;
    const char *dir = cli_value(c, "dir");
    return dir ? dir : "reitos-cluster";
}

/* Where the records of this cluster are, for nodes that are added later: {meta, tls, secret}. The
 * etcd that init sets up asks for certificates. New reference. */
static int records_of(const struct cli *c, const json_t *hosts, json_t **ret, struct err *e)
{
    const char *given = cli_value(c, "meta");
    autofree char *path = xasprintf("%s/cluster.json", cluster_folder(c));
    autofree char *url = given ? xstrdup(given) : cluster_etcd_url(hosts, members_of(hosts));
    autojson json_t *known = NULL;
    int is_known = cluster_read_json(path, &known, NULL) == 0;
    /* a cluster of before has none, and goes on without: its nodes could not read what is sealed */
    autofree char *secret =
        is_known ? xstrdup(json_get_str(known, "secret", "")) : link_secret_new();
    if (given && json_get_bool(known, "tls", 0)) {
        *ret = json_pack("{s:s,s:b,s:s}", "meta", url, "tls", !strchr(url, '?'), "secret", secret);
        return 0;
    }
    if (is_known && !given && strcmp(json_get_str(known, "meta", ""), url) != 0)
        fprintf(stderr,
                "Warning: these files describe a new cluster, which replaces the one in %s. To add "
                "a host instead, repeat the original command, then add the host with --meta %s\n",
                path, json_get_str(known, "meta", ""));
    *ret = json_pack("{s:s,s:b,s:s}", "meta", url, "tls", !given, "secret", secret);
    autofree char *text = json_text(*ret);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

static int authority_in(const char *dir, struct link_identity *ret, struct err *e)
{
    return cluster_load_authority(dir, "ca", "reitos cluster", ret, e);
}

static int write_invitation(const struct cli *c, const struct link_identity *authority,
                            const json_t *hosts, size_t i, const json_t *records, struct err *e)
{
    const json_t *host = json_array_get(hosts, i);
    autojson json_t *settings = json_deep_copy(records);
    if (!cli_given(c, "meta") && i < members_of(hosts)) {
        autofree char *config = cluster_etcd_config(hosts, members_of(hosts), i, false);
        json_set_str(settings, "etcd", config);
    }
    int rc = cluster_write_join_file(cluster_folder(c), authority, host, settings, e);
    if (rc == 0)
        printf("%s/%s.join\n", cluster_folder(c), json_get_str(host, "node", ""));
    return rc;
}

int cluster_run_init(struct cli *c, struct err *e)
{
    struct link_identity authority = {0};
    const char *dir = cluster_folder(c);
    autojson json_t *records = NULL, *hosts = json_array();
    int rc = cluster_parse_hosts(c, hosts, e);
    size_t n = json_array_size(hosts);
    if (rc == 0 && n < 1 && !cli_given(c, "meta"))
        rc = err_set(e, ERR_INVALID,
                     "specify all hosts in one command: reitos cluster init h1 h2 h3");
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    if (rc == 0)
        rc = authority_in(dir, &authority, e);
    if (rc == 0)
        rc = records_of(c, hosts, &records, e);
    for (size_t i = 0; i < n && rc == 0; i++)
        rc = write_invitation(c, &authority, hosts, i, records, e);
    if (rc == 0 && n)
        fprintf(stderr,
                "Copy each file to its host, run `reitos cluster join FILE` there, then delete it: "
                "it holds the host's key.\n");
    link_identity_free(&authority);
    return rc;
}

/* ---- join ---- */

static int install(const struct cli *c, const json_t *v, const char *dir, struct err *e)
{
    const char *address = json_get_str(v, "address", "");
    int port = (int)json_get_int(v, "node_port", NODES_PORT);
    int http_port = (int)json_get_int(v, "http_port", 0);
    autofree char *bind = NULL, *meta = NULL;
    autobuf struct buf ini = BUF_INIT(BUF_DEFAULT_MAX);
    int rc = cluster_bind_address(c, address, &bind, e);
    if (rc == 0)
        rc = cluster_install_keys(v, dir, &meta, e);
    if (rc == 0)
        rc = cluster_install_etcd(v, dir, bind, e);
    if (rc < 0)
        return rc;
    buf_add(&ini,
            "[reitos]\nmeta = %s\nnodes = %s:%d\nnode-address = %s:%d\nnode-key = %s/node.pem\n",
            meta, bind, port, address, port, dir);
    /* A site's node names the broker, so that it waits for one that starts later. */
    if (http_port)
        buf_add(&ini, "listen = 127.0.0.1:%d\nbroker = " CONF_BROKER_SOCKET "\n", http_port);
    return cluster_write_file(dir, "reitos.ini", buf_str(&ini), e);
}

int cluster_keys(const struct cli *c, const char *name, const char *address, const char *to,
                 char **ret_meta, struct err *e)
{
    struct link_identity authority = {0}, own = {0};
    autofree char *path = xasprintf("%s/cluster.json", cluster_folder(c));
    autojson json_t *v = NULL;
    int rc = cluster_read_json(path, &v, e);
    if (rc < 0)
        return err_wrap(
            e,
            "no cluster configuration found (create one with reitos cluster init, or set --dir)");
    rc = authority_in(cluster_folder(c), &authority, e);
    if (rc == 0)
        rc = link_identity_new(&authority, name, address, &own, e);
    if (rc == 0)
        rc = fs_mkdirs(to, 0700, e);
    if (rc == 0) {
        autojson json_t *keys = json_pack("{s:s,s:s,s:s}", "key", own.key, "certificate",
                                          own.certificate, "authority", authority.certificate);
        json_object_update(v, keys);
        rc = cluster_install_keys(v, to, ret_meta, e);
    }
    link_identity_free(&authority);
    link_identity_free(&own);
    return rc;
}

int cluster_is_of(const struct cli *c, const char *authority)
{
    autofree char *path = xasprintf("%s/ca.crt", cluster_folder(c));
    autobuf struct buf own = BUF_INIT(1 << 16), its = BUF_INIT(1 << 16);
    return fs_read_path(path, own.max, &own, NULL) == 0 &&
           fs_read_path(authority, its.max, &its, NULL) == 0 && own.len == its.len &&
           !memcmp(own.data, its.data, own.len);
}

int cluster_port(const struct cli *c, int *ret, struct err *e)
{
    int64_t port = 0;
    if (cli_number(c, "port", 0, &port, e) < 0 || port > UINT16_MAX)
        return err_set(e, ERR_INVALID, "--port must be a number up to 65535");
    *ret = (int)port;
    return 0;
}

bool cluster_has_server(const struct cli *c)
{
    autofree char *path = xasprintf("%s/cluster.json", cluster_folder(c));
    autojson json_t *cluster = NULL;
    return cluster_read_json(path, &cluster, NULL) == 0 && json_get_bool(cluster, "on_demand", 0);
}

int cluster_run_join(struct cli *c, struct err *e)
{
    autojson json_t *v = NULL;
    autofree char *dir = xasprintf("%s/cluster", c->conf.data);
    if (c->noperands != 2)
        return err_set(e, ERR_INVALID, "usage: reitos cluster join FILE");
    int rc = cluster_read_json(c->operands[1], &v, e);
    if (rc == 0 && !*json_get_str(v, "key", ""))
        rc = err_set(e, ERR_INVALID, "%s is not a join file created by `reitos cluster init`",
                     c->operands[1]);
    if (rc == 0 && json_object_get(v, "etcd_clients"))
        rc = err_set(e, ERR_INVALID, "%s belongs to a site; install it with `reitos site join`",
                     c->operands[1]);
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    autofree char *full = rc == 0 ? realpath(dir, NULL) : NULL;
    if (rc == 0)
        rc = install(c, v, full, e);
    if (rc < 0)
        return rc;
    autofree char *etcd = shell_word("%s/etcd.yml", full);
    autofree char *config = shell_word("%s/reitos.ini", full);
    autofree char *absolute = realpath(c->conf.data, NULL); /* it may be pasted in another folder */
    autofree char *data = shell_word("%s", absolute ? absolute : c->conf.data);
    printf("This host is %s. Start%s\n", json_get_str(v, "node", ""),
           json_get_str(v, "etcd", NULL) ? " both, on every host, with the same --root:" : ":");
    if (json_get_str(v, "etcd", NULL))
        printf("  etcd --config-file %s\n", etcd);
    printf("  reitosd --config %s --data %s\n", config, data);
    return 0;
}
