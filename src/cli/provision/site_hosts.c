/* reitos site init and join: the keys and configuration of the hosts that users share. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "base/alloc.h"
#include "base/formats/shell_word.h"
#include "cli/provision/site_folder.h"

static int write_host_file(const struct site_folder *site, size_t index, struct err *e)
{
    const json_t *hosts = json_object_get(site->config, "hosts");
    const json_t *host = json_array_get(hosts, index);
    size_t members = (size_t)json_get_int(site->config, "members", 0);
    autojson json_t *settings = NULL;
    int rc = site_issue_credentials(site, SITE_BROKER_ACCOUNT,
                                    json_get_str(site->config, "broker_password", ""),
                                    SITE_BROKER_PREFIX, &settings, e);
    if (rc < 0)
        return rc;
    /* etcd's JSON gateway is itself a client, and presents the host's certificate. */
    json_object_set_new(
        settings, "etcd_clients",
        json_pack("s+", site->host_authority.certificate, site->client_authority.certificate));
    if (index < members) {
        autofree char *config = cluster_etcd_config(hosts, members, index, true);
        json_set_str(settings, "etcd", config);
    }
    rc = cluster_write_join_file(site->root.path, &site->host_authority, host, settings, e);
    if (rc == 0)
        printf("%s/%s.join\n", site->root.path, json_get_str(host, "node", ""));
    return rc;
}

static int add_hosts(const struct cli *c, struct site_folder *site, struct err *e)
{
    bool is_new = !site->config;
    if (is_new)
        site->config = json_pack("{s:[],s:{},s:o,s:o}", "hosts", "users", "root_password",
                                 site_new_password(), "broker_password", site_new_password());
    json_t *hosts = json_object_get(site->config, "hosts");
    int rc = cluster_parse_hosts(c, hosts, e);
    size_t count = json_array_size(hosts);
    for (size_t i = 0; i < count && rc == 0; i++)
        if (!strcmp(json_get_str(json_array_get(hosts, i), "node", ""), "root"))
            rc = err_set(e, ERR_INVALID, "a host cannot be named root, as etcd's administrator is");
    if (is_new)
        json_set_int(site->config, "members", (json_int_t)MIN(count, ETCD_MEMBERS_MAX));
    if (rc == 0)
        rc = site_folder_save(site, e);
    for (size_t i = 0; i < count && rc == 0; i++)
        rc = write_host_file(site, i, e);
    return rc;
}

int site_run_init(struct cli *c, struct err *e)
{
    struct site_folder site;
    int rc = site_folder_open(c, true, &site, e);
    if (rc == 0)
        rc = add_hosts(c, &site, e);
    site_folder_close(&site);
    if (rc == 0)
        fprintf(stderr, "Copy each file to its host, run `reitos site join FILE` there as root, "
                        "then delete it: it holds the host's keys.\n");
    return rc;
}

static int install_host(const json_t *join, const char *dir, const char *bind, struct err *e)
{
    const char *name = json_get_str(join, "node", "");
    autofree char *meta = NULL;
    int rc = cluster_install_keys(join, dir, &meta, e);
    if (rc == 0)
        rc = cluster_install_etcd(join, dir, bind, e);
    if (rc < 0)
        return rc;
    autojson json_t *broker = json_pack("{s:s,s:s}", "host", name, "meta", meta);
    if (!broker)
        return err_set(e, ERR_INVALID, "the path of --dir is not valid UTF-8");
    rc = cluster_write_json(dir, "broker.json", broker, e);
    if (rc < 0)
        return rc;
    autofree char *etcd = shell_word("%s/etcd.yml", dir), *site = shell_word("%s", dir);
    printf("This host is %s. Start:\n", name);
    if (json_object_get(join, "etcd"))
        printf("  etcd --config-file %s\n", etcd);
    printf("  XDG_CONFIG_HOME=/etc reitos broker --site %s\n", site);
    return 0;
}

int site_run_join(struct cli *c, struct err *e)
{
    const char *dir = cli_given(c, "dir") ? cli_value(c, "dir") : SITE_HOST_FOLDER;
    autojson json_t *join = NULL;
    autofree char *bind = NULL;
    if (c->noperands != 2)
        return err_set(e, ERR_INVALID, "usage: reitos site join FILE");
    int rc = cluster_read_json(c->operands[1], &join, e);
    if (rc == 0 && !json_object_get(join, "etcd_clients"))
        rc = err_set(e, ERR_INVALID,
                     "%s was not created by `reitos site init`; install a user's file with `reitos "
                     "cluster join`",
                     c->operands[1]);
    if (rc == 0)
        rc = cluster_bind_address(c, json_get_str(join, "address", ""), &bind, e);
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    if (rc < 0)
        return rc;
    autofree char *absolute = realpath(dir, NULL);
    return absolute ? install_host(join, absolute, bind, e) : err_errno(e, errno, "%s", dir);
}
