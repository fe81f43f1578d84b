#include "cli/provision/site_folder.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>

#include "base/alloc.h"
#include "base/sys.h"

#define PASSWORD_BYTES 32

static int lock_folder(struct site_folder *site, struct err *e)
{
    site->lock_fd = fs_open(&site->root, "lock", O_RDWR | O_CREAT, 0600, e);
    if (site->lock_fd < 0)
        return site->lock_fd;
    if (flock(site->lock_fd, LOCK_EX | LOCK_NB) == 0)
        return 0;
    if (errno != EWOULDBLOCK)
        return err_errno(e, errno, "cannot lock %s", site->root.path);
    return err_set(e, ERR_BUSY, "another `reitos site` command is using %s", site->root.path);
}

static int read_config(struct site_folder *site, const char *path, struct err *e)
{
    json_t *config = NULL;
    int rc = cluster_read_json(path, &config, e);
    site->config = config;
    if (rc < 0)
        return rc;
    int64_t members = json_get_int(config, "members", 0);
    if (members < 1 || (size_t)members > json_array_size(json_object_get(config, "hosts")) ||
        !json_is_object(json_object_get(config, "users")) ||
        !*json_get_str(config, "root_password", "") ||
        !*json_get_str(config, "broker_password", ""))
        return err_set(e, ERR_CONFIG, "%s is incomplete; restore it from a backup", path);
    return 0;
}

int site_folder_open(const struct cli *c, bool create, struct site_folder *ret, struct err *e)
{
    const char *dir = cli_given(c, "dir") ? cli_value(c, "dir") : "reitos-site";
    autofree char *path = xasprintf("%s/site.json", dir);
    *ret = (struct site_folder){.root.fd = -1, .lock_fd = -1};
    if (!create && access(path, R_OK) < 0)
        return err_errno(e, errno, "no site found (run `reitos site init`, or set --dir): %s",
                         path);
    int rc = fs_mkdirs(dir, 0700, e);
    if (rc == 0)
        rc = fs_root_open(dir, &ret->root, e);
    if (rc == 0)
        rc = lock_folder(ret, e);
    if (rc == 0 && access(path, F_OK) == 0)
        rc = read_config(ret, path, e);
    if (rc == 0)
        rc = cluster_load_authority(dir, "ca", "reitos site hosts", &ret->host_authority, e);
    if (rc == 0)
        rc = cluster_load_authority(dir, "client-ca", "reitos site clients", &ret->client_authority,
                                    e);
    return rc;
}

void site_folder_close(struct site_folder *site)
{
    if (site->lock_fd >= 0)
        close(site->lock_fd);
    fs_root_close(&site->root);
    json_decref(site->config);
    link_identity_free(&site->host_authority);
    link_identity_free(&site->client_authority);
}

int site_folder_save(const struct site_folder *site, struct err *e)
{
    return cluster_write_json(site->root.path, "site.json", site->config, e);
}

int site_issue_credentials(const struct site_folder *site, const char *account,
                           const char *password, const char *prefix, json_t **ret, struct err *e)
{
    struct link_identity client = {0};
    int rc = link_identity_new(&site->client_authority, NULL, NULL, &client, e);
    if (rc < 0)
        return rc;
    autofree char *members = cluster_etcd_url(json_object_get(site->config, "hosts"),
                                              (size_t)json_get_int(site->config, "members", 0));
    *ret =
        json_pack("{s:s++,s:s,s:s,s:s,s:s,s:s}", "meta", members, "/", prefix, "etcd_user", account,
                  "etcd_password", password, "etcd_authority", site->host_authority.certificate,
                  "etcd_key", client.key, "etcd_certificate", client.certificate);
    link_identity_free(&client);
    return 0;
}

json_t *site_new_password(void)
{
    char text[2 * PASSWORD_BYTES + 1];
    sys_random_hex(text, PASSWORD_BYTES);
    return json_string(text);
}
