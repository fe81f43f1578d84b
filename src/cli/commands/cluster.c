/* reitos cluster: sets up several nodes. init makes one file for each host, join installs it there.
 * Nodes that come and go: noderun.c, slurm.c.
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/fs.h"
#include "cli/commands/cluster.h"
#include "cli/core/api.h"
#include "cli/core/cli.h"
#include "wire/link_keys.h"

#define MEMBERS_MAX 5 /* of etcd: more make it slower, and no safer */
#define NODES_PORT 8889
#define CLIENT_PORT 2379
#define PEER_PORT 2380

struct host {
    char *name, *address;
};

/* NAME or NAME=ADDRESS. */
static int read_host(const char *text, struct host *h, struct err *e)
{
    size_t n = strcspn(text, "=");
    const char *address = text[n] ? text + n + 1 : text;
    if (!n || n > 63 || strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789-") != n || !*address)
        return err_set(e, ERR_INVALID,
                       "%s: specify a host as NAME or NAME=ADDRESS; NAME may contain lowercase "
                       "letters, digits and dashes",
                       text);
    if (strchr(address, ':'))
        return err_set(e, ERR_INVALID,
                       "%s: specify the address without a port; for IPv6, use a host name", text);
    *h = (struct host){xstrndup(text, n), xstrdup(address)};
    return 0;
}

static int members_of(int hosts)
{
    return hosts > MEMBERS_MAX ? MEMBERS_MAX : hosts;
}

static char *etcd_url(const struct host *h, int n)
{
    struct buf b = BUF_INIT(1 << 16);
    buf_add(&b, "etcd://");
    for (int i = 0; i < members_of(n); i++)
        buf_add(&b, "%s%s:%d", i ? "," : "", h[i].address, CLIENT_PORT);
    return buf_steal(&b);
}

/* The configuration file of one member, with {DIR} for where join puts its files. */
static char *etcd_config(const struct host *h, int n, int i)
{
    struct buf b = BUF_INIT(1 << 16);
    const char *address = h[i].address;
    buf_add(
        &b,
        "name: %s\ndata-dir: {DIR}/etcd\n"
        "listen-client-urls: https://0.0.0.0:%d\nadvertise-client-urls: https://%s:%d\n"
        "listen-peer-urls: https://0.0.0.0:%d\ninitial-advertise-peer-urls: https://%s:%d\n"
        "heartbeat-interval: 50\nelection-timeout: 500\nmax-txn-ops: 10000\n"
        "enable-grpc-gateway: true\n"
        "auto-compaction-mode: revision\nauto-compaction-retention: \"10000\"\ninitial-cluster: ",
        h[i].name, CLIENT_PORT, address, CLIENT_PORT, PEER_PORT, address, PEER_PORT);
    for (int k = 0; k < members_of(n); k++)
        buf_add(&b, "%s%s=https://%s:%d", k ? "," : "", h[k].name, h[k].address, PEER_PORT);
    for (int k = 0; k < 2; k++)
        buf_add(
            &b,
            "\n%s-transport-security:\n  client-cert-auth: true\n  trusted-ca-file: {DIR}/ca.crt\n"
            "  cert-file: {DIR}/node.crt\n  key-file: {DIR}/node.key",
            k ? "peer" : "client");
    buf_add(&b, "\n");
    return buf_steal(&b);
}

static const char *dir_of(const struct cli *c)
{
    const char *dir = cli_value(c, "dir");
    return dir ? dir : "reitos-cluster";
}

static int read_json(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(1 << 20);
    int rc = fs_read_path(path, text.max, &text, e);
    return rc < 0 ? rc : json_parse(buf_str(&text), text.len, ret, e);
}

/* Where the records of this cluster are, for nodes that are added later: {meta, tls, secret}. The
 * etcd that init sets up asks for certificates. New reference. */
static int records_of(const struct cli *c, const struct host *h, int n, json_t **ret, struct err *e)
{
    const char *given = cli_value(c, "meta");
    autofree char *path = xasprintf("%s/cluster.json", dir_of(c));
    autofree char *url = given ? xstrdup(given) : etcd_url(h, n);
    autojson json_t *known = NULL;
    int is_known = read_json(path, &known, NULL) == 0;
    /* a cluster of before has none, and goes on without: its nodes could not read what is sealed */
    autofree char *secret =
        is_known ? xstrdup(json_get_str(known, "secret", "")) : link_secret_new();
    if (given && json_get_bool(known, "tls", 0)) {
        *ret = json_pack("{s:s,s:b,s:s}", "meta", url, "tls", !strchr(url, '?'), "secret", secret);
        return 0;
    }
    *ret = json_pack("{s:s,s:b,s:s}", "meta", url, "tls", !given, "secret", secret);
    autofree char *text = json_text(*ret);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

static int write_invitation(const struct cli *c, const struct link_identity *authority,
                            const struct host *h, int n, int i, const json_t *records,
                            struct err *e)
{
    struct link_identity own = {0};
    const char *given = cli_value(c, "meta");
    autofree char *config = !given && i < MEMBERS_MAX ? etcd_config(h, n, i) : NULL;
    int rc = link_identity_new(authority, h[i].name, h[i].address, &own, e);
    if (rc < 0)
        return rc;
    autojson json_t *v = json_pack("{s:s,s:s,s:s,s:s,s:s,s:s*}", "node", h[i].name, "address",
                                   h[i].address, "key", own.key, "certificate", own.certificate,
                                   "authority", authority->certificate, "etcd", config);
    json_object_update(v, (json_t *)(uintptr_t)records);
    link_identity_free(&own);
    autofree char *text = json_text(v);
    autofree char *path = xasprintf("%s/%s.join", dir_of(c), h[i].name);
    rc = fs_write_path(path, text, strlen(text), 0600, e);
    if (rc == 0)
        printf("%s\n", path);
    return rc;
}

/* An authority that is there already signs further nodes. */
static int authority_in(const char *dir, struct link_identity *ret, struct err *e)
{
    autofree char *key = xasprintf("%s/ca.key", dir), *cert = xasprintf("%s/ca.crt", dir);
    autobuf struct buf k = BUF_INIT(1 << 16), c = BUF_INIT(1 << 16);
    int rc = fs_read_path(key, k.max, &k, e);
    if (rc == 0)
        rc = fs_read_path(cert, c.max, &c, e);
    if (rc == 0)
        *ret = (struct link_identity){buf_steal(&k), buf_steal(&c)};
    if (rc != ERR_NOT_FOUND || k.len) /* a key that is there is never replaced */
        return rc;
    rc = link_identity_new(NULL, "reitos cluster", NULL, ret, e);
    if (rc == 0)
        rc = fs_write_path(key, ret->key, strlen(ret->key), 0600, e);
    return rc < 0 ? rc : fs_write_path(cert, ret->certificate, strlen(ret->certificate), 0600, e);
}

static int run_init(struct cli *c, struct err *e)
{
    int n = c->noperands - 1, rc = 0;
    struct host *h = xcalloc((size_t)n + 1, sizeof *h);
    struct link_identity authority = {0};
    const char *dir = dir_of(c);
    autojson json_t *records = NULL;
    for (int i = 0; i < n && rc == 0; i++)
        rc = read_host(c->operands[i + 1], &h[i], e);
    if (rc == 0 && n < 1 && !cli_given(c, "meta"))
        rc = err_set(e, ERR_INVALID,
                     "specify all hosts in one command: reitos cluster init h1 h2 h3");
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    if (rc == 0)
        rc = authority_in(dir, &authority, e);
    if (rc == 0)
        rc = records_of(c, h, n, &records, e);
    for (int i = 0; i < n && rc == 0; i++)
        rc = write_invitation(c, &authority, h, n, i, records, e);
    if (rc == 0 && n)
        fprintf(stderr,
                "Copy each file to its host, run `reitos cluster join FILE` there, then delete it: "
                "it holds the host's key.\n");
    for (int i = 0; i < n; i++) {
        free(h[i].name);
        free(h[i].address);
    }
    free(h);
    link_identity_free(&authority);
    return rc;
}

/* ---- join ---- */

static int write_file(const char *dir, const char *name, const char *text, struct err *e)
{
    autofree char *path = xasprintf("%s/%s", dir, name);
    return fs_write_path(path, text, strlen(text), 0600, e);
}

/* `text` with {DIR} replaced. Heap. */
static char *placed(const char *text, const char *dir)
{
    struct buf b = BUF_INIT(1 << 20);
    for (const char *at; (at = strstr(text, "{DIR}")); text = at + 5)
        buf_add(&b, "%.*s%s", (int)(at - text), text, dir);
    buf_add(&b, "%s", text);
    return buf_steal(&b);
}

/* The files of a node in `dir`; *ret_meta: its --meta. Heap. */
static int install_keys(const json_t *v, const char *dir, char **ret_meta, struct err *e)
{
    const char *key = json_get_str(v, "key", ""), *cert = json_get_str(v, "certificate", "");
    const char *ca = json_get_str(v, "authority", "");
    autofree char *all = xasprintf("%s%s%s%s", key, cert, ca, json_get_str(v, "secret", ""));
    autofree char *tls =
        json_get_bool(v, "tls", 0)
            ? xasprintf("?ca=%s/ca.crt&cert=%s/node.crt&key=%s/node.key", dir, dir, dir)
            : xstrdup("");
    int rc = write_file(dir, "node.pem", all, e);
    if (rc == 0)
        rc = write_file(dir, "node.key", key, e);
    if (rc == 0)
        rc = write_file(dir, "node.crt", cert, e);
    if (rc == 0)
        rc = write_file(dir, "ca.crt", ca, e);
    if (rc == 0)
        *ret_meta = xasprintf("%s%s", json_get_str(v, "meta", ""), tls);
    return rc;
}

static int install(const json_t *v, const char *dir, struct err *e)
{
    const char *address = json_get_str(v, "address", ""), *etcd = json_get_str(v, "etcd", NULL);
    autofree char *config = etcd ? placed(etcd, dir) : NULL, *meta = NULL;
    int rc = install_keys(v, dir, &meta, e);
    if (rc == 0 && config)
        rc = write_file(dir, "etcd.yml", config, e);
    autofree char *ini = xasprintf("[reitos]\nmeta = %s\nnodes = 0.0.0.0:%d\n"
                                   "node-address = %s:%d\nnode-key = %s/node.pem\n",
                                   meta, NODES_PORT, address, NODES_PORT, dir);
    return rc < 0 ? rc : write_file(dir, "reitos.ini", ini, e);
}

int cluster_keys(const struct cli *c, const char *name, const char *address, const char *to,
                 char **ret_meta, struct err *e)
{
    struct link_identity authority = {0}, own = {0};
    autofree char *path = xasprintf("%s/cluster.json", dir_of(c));
    autojson json_t *v = NULL;
    int rc = read_json(path, &v, e);
    if (rc < 0)
        return err_wrap(
            e,
            "no cluster configuration found (create one with reitos cluster init, or set --dir)");
    rc = authority_in(dir_of(c), &authority, e);
    if (rc == 0)
        rc = link_identity_new(&authority, name, address, &own, e);
    if (rc == 0)
        rc = fs_mkdirs(to, 0700, e);
    if (rc == 0) {
        autojson json_t *keys = json_pack("{s:s,s:s,s:s}", "key", own.key, "certificate",
                                          own.certificate, "authority", authority.certificate);
        json_object_update(v, keys);
        rc = install_keys(v, to, ret_meta, e);
    }
    link_identity_free(&authority);
    link_identity_free(&own);
    return rc;
}

int cluster_is_of(const struct cli *c, const char *authority)
{
    autofree char *path = xasprintf("%s/ca.crt", dir_of(c));
    autobuf struct buf own = BUF_INIT(1 << 16), its = BUF_INIT(1 << 16);
    return fs_read_path(path, own.max, &own, NULL) == 0 &&
           fs_read_path(authority, its.max, &its, NULL) == 0 && own.len == its.len &&
           !memcmp(own.data, its.data, own.len);
}

static int run_join(struct cli *c, struct err *e)
{
    autojson json_t *v = NULL;
    autofree char *dir = xasprintf("%s/cluster", c->conf.data);
    if (c->noperands != 2)
        return err_set(e, ERR_INVALID, "usage: reitos cluster join FILE");
    int rc = read_json(c->operands[1], &v, e);
    if (rc == 0 && !*json_get_str(v, "key", ""))
        rc = err_set(e, ERR_INVALID, "%s is not a join file created by `reitos cluster init`",
                     c->operands[1]);
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    autofree char *full = rc == 0 ? realpath(dir, NULL) : NULL;
    if (rc == 0)
        rc = install(v, full, e);
    if (rc < 0)
        return rc;
    printf("This host is %s. Start%s\n", json_get_str(v, "node", ""),
           json_get_str(v, "etcd", NULL) ? " both, on every host, with the same --token and --root:"
                                         : ":");
    if (json_get_str(v, "etcd", NULL))
        printf("  etcd --config-file %s/etcd.yml\n", full);
    printf("  reitosd --config %s/reitos.ini\n", full);
    return 0;
}

static int run_remove(struct cli *c, struct err *e)
{
    autojson json_t *answer = NULL;
    if (c->noperands != 2)
        return err_set(e, ERR_INVALID, "usage: reitos cluster remove NODE");
    autofree char *path = xasprintf("reitos/api/nodes/%s", c->operands[1]);
    int rc = api_call(c, "DELETE", path, NULL, &answer, e);
    if (rc >= 0)
        printf("Removed %s from the cluster\n", c->operands[1]);
    return rc < 0 ? rc : 0;
}

static int run_cluster(struct cli *c, struct err *e)
{
    static const struct {
        const char *name;
        cli_run_fn run;
    } actions[] = {{"init", run_init}, {"join", run_join},   {"remove", run_remove},
                   {"up", slurm_up},   {"down", slurm_down}, {"node", noderun_run}};
    for (size_t i = 0; i < COUNTOF(actions); i++)
        if (!strcmp(c->operands[0], actions[i].name))
            return actions[i].run(c, e);
    return err_set(e, ERR_INVALID,
                   "unknown action %.40s; use init, join, remove, up, down or node (`reitos nodes` "
                   "shows a running cluster)",
                   c->operands[0]);
}

static const struct cli_option options[] = {
    {"dir", 'd', "DIR", "cluster configuration folder, created by init (default: reitos-cluster)"},
    {"meta", 0, "URL", "init: use an existing etcd cluster (see reitosd --meta)"},
    {"slurm", 0, NULL, "up, down: run nodes as Slurm jobs"},
    {"time", 't', "TIME", "up: time limit of each job, in sbatch format"},
    {"partition", 'p', "NAME", "up: Slurm partition"},
    {"renew", 0, NULL, "up: submit a replacement when a job reaches its time limit"},
    {"idle", 0, "TIME", "up, node: stop a node that has run no cell for this long, such as 30m"},
    {"notice", 0, "TIME",
     "up, node: start migrating kernels this long before the job's time limit (default: 5m)"},
    {"root", 0, "DIR", "up: notebook folder (default: as configured for reitosd)"},
    {"deadline", 0, "SECONDS", "down: maximum time to wait (default: 600)"},
    {"name", 0, "NAME", "node: node name (default: slurm-JOB, or the host name)"},
    {"address", 0, "HOST", "node: address that other nodes connect to (default: the host name)"},
    {"successor", 0, "SCRIPT",
     "node: script to submit with sbatch when the job reaches its time limit"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_cluster = {
    .name = "cluster",
    .operands = "init HOST... | join FILE | remove NODE | up N | down | node",
    .summary = "create a cluster and add or remove nodes",
    .description =
        "init: run once, on any machine. Creates a certificate authority and, for each host (NAME "
        "or NAME=ADDRESS), a join file with its key and etcd configuration. The first five hosts "
        "are etcd members. To add hosts later, run init again in the same folder with --meta; the "
        "same certificate authority signs their keys.\n"
        "join: run on each host. Installs the join file and prints the commands to start.\n"
        "remove: removes a permanently stopped node from the cluster.\n"
        "up --slurm N [-- SBATCH_OPTIONS]: adds N nodes as Slurm jobs. Kernels migrate to other "
        "nodes before a job reaches its time limit.\n"
        "down --slurm [JOB...]: drains and stops the given jobs, or all of them.\n"
        "node [-- REITOSD_OPTIONS]: runs one node, for Slurm jobs and autoscalers. Creates a key, "
        "starts reitosd, and migrates the kernels on SIGTERM. Without --data, the node stores its "
        "data in $TMPDIR and deletes it on exit once it is replicated.",
    .examples = "reitos cluster init h1 h2=10.0.0.2 h3=10.0.0.3\n"
                "reitos cluster join h1.join\n"
                "reitos cluster remove h3\n"
                "reitos cluster up --slurm 3 --time 4:00:00 --idle 30m -- --gres=gpu:1 --mem=32G\n"
                "reitos cluster down --slurm",
    .options = options,
    .min = 1,
    .max = -1,
    .run = run_cluster,
};
