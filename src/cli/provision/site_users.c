/* reitos site enrol and remove: a user's etcd account, ports, keys and join files. */
#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include "base/alloc.h"
#include "cli/provision/site_folder.h"
#include "meta/etcd_admin.h"

#define FIRST_PORT 20000
#define PORTS_PER_USER 2 /* HTTP, then the link between nodes */
#define HOME_FOLDER ".reitos-site"
#define INSTALL_TIMEOUT_S 60 /* a network file system can hang */
#define NAME_CHARS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._@-"

struct session {
    const struct cli *cli;
    struct site_folder site;
    struct etcd_admin *etcd;
};

static json_t *find_user(const struct session *s, const char *name)
{
    return json_object_get(json_object_get(s->site.config, "users"), name);
}

static int connect_as_root(struct session *s, struct err *e)
{
    autofree char *dir = xasprintf("%s/admin", s->site.root.path);
    autofree char *url = NULL;
    autojson json_t *credentials = NULL;
    int rc = site_issue_credentials(
        &s->site, "root", json_get_str(s->site.config, "root_password", ""), "", &credentials, e);
    if (rc == 0)
        rc = fs_mkdirs(dir, 0700, e);
    if (rc == 0)
        rc = cluster_install_keys(credentials, dir, &url, e);
    return rc < 0 ? rc : etcd_admin_open(url, &s->etcd, e);
}

/* ---- the user's home folder ---- */

/* Reads a folder into {file name: text}. */
static int read_folder(const char *path, json_t *files, struct err *e)
{
    DIR *dir = opendir(path);
    if (!dir)
        return err_errno(e, errno, "%s", path);
    int rc = 0;
    for (const struct dirent *entry; rc == 0 && (entry = readdir(dir));) {
        if (entry->d_name[0] == '.')
            continue;
        autofree char *file = xasprintf("%s/%s", path, entry->d_name);
        autobuf struct buf text = BUF_INIT(1 << 20);
        rc = fs_read_path(file, text.max, &text, e);
        json_set_str(files, entry->d_name, buf_str(&text));
    }
    closedir(dir);
    return rc;
}

/* Runs in a child process, whose memory holds the site's keys and must stay unreadable. */
static int write_as_user(const struct passwd *user, const char *dir, json_t *files, struct err *e)
{
    if (geteuid() != user->pw_uid &&
        (initgroups(user->pw_name, user->pw_gid) < 0 || setgid(user->pw_gid) < 0 ||
         setuid(user->pw_uid) < 0 || prctl(PR_SET_DUMPABLE, 0) < 0))
        return err_errno(e, errno, "cannot become %s", user->pw_name);
    int rc = fs_mkdirs(dir, 0700, e);
    const char *name;
    json_t *text;
    json_object_foreach(files, name, text)
    {
        if (rc == 0)
            rc = cluster_write_file(dir, name, json_string_value(text), e);
    }
    return rc;
}

/* Root does not write there itself: the user controls every link in it, and NFS may squash root. */
static int install_in_home(const char *name, const char *source, char **ret_dir, struct err *e)
{
    autojson json_t *files = json_object();
    const struct passwd *user = getpwnam(name);
    if (!user)
        return err_set(e, ERR_NOT_FOUND, "the Unix account no longer exists");
    int rc = read_folder(source, files, e);
    if (rc < 0)
        return rc;
    *ret_dir = xasprintf("%s/" HOME_FOLDER, user->pw_dir);
    pid_t child = fork();
    if (child == 0) {
        alarm(INSTALL_TIMEOUT_S);
        rc = write_as_user(user, *ret_dir, files, e);
        if (rc < 0)
            fprintf(stderr, "reitos site: %s\n", e->msg);
        _exit(rc < 0);
    }
    int status = 0;
    if (child < 0 || waitpid(child, &status, 0) < 0)
        return err_errno(e, errno, "cannot start a process");
    return status == 0
               ? 0
               : err_set(e, ERR_IO,
                         "cannot write %s; correct that and enrol again, or use --no-install",
                         *ret_dir);
}

/* ---- enrol ---- */

static int check_account(const struct cli *c, const char *name, struct err *e)
{
    if (!*name || *name == '.' || strlen(name) > 64 || name[strspn(name, NAME_CHARS)])
        return err_set(e, ERR_INVALID,
                       "\"%.64s\": a user name has up to 64 ASCII letters, digits and ._@- and "
                       "does not start with a dot; separate names with spaces",
                       name);
    if (cli_given(c, "no-install"))
        return 0;
    const struct passwd *user = getpwnam(name);
    if (!user)
        return err_set(e, ERR_NOT_FOUND,
                       "%s has no Unix account on this host; create it, or use --no-install", name);
    if (geteuid() != 0 && geteuid() != user->pw_uid)
        return err_set(e, ERR_DENIED,
                       "only root can install files for %s; use sudo or --no-install", name);
    return 0;
}

static int allocate_ports(const struct session *s, int64_t *ret, struct err *e)
{
    int rc = cli_number(s->cli, "first-port", json_get_int(s->site.config, "next_port", FIRST_PORT),
                        ret, e);
    if (rc < 0)
        return rc;
    *ret = MAX(*ret, json_get_int(s->site.config, "next_port", 0));
    if (*ret < 1024 || *ret > 65536 - PORTS_PER_USER)
        return err_set(e, ERR_INVALID,
                       "port %lld is not between 1024 and 65534; check --first-port",
                       (long long)*ret);
    json_set_int(s->site.config, "next_port", *ret + PORTS_PER_USER);
    return 0;
}

/* Saved before etcd is changed, so that a repeated command uses the same values. */
static int record_user(const struct session *s, const char *name, struct err *e)
{
    if (!find_user(s, name)) {
        int64_t port;
        int rc = allocate_ports(s, &port, e);
        if (rc < 0)
            return rc;
        autofree char *secret = link_secret_new();
        json_object_set_new(json_object_get(s->site.config, "users"), name,
                            json_pack("{s:I,s:s}", "port", (json_int_t)port, "secret", secret));
    }
    if (!*json_get_str(find_user(s, name), "password", ""))
        json_object_set_new(find_user(s, name), "password", site_new_password());
    return site_folder_save(&s->site, e);
}

static int write_user_folder(const struct session *s, const char *dir, const json_t *settings,
                             struct err *e)
{
    const json_t *hosts = json_object_get(s->site.config, "hosts");
    struct link_identity authority = {0};
    int rc = fs_mkdirs(dir, 0700, e);
    if (rc == 0)
        rc = cluster_load_authority(dir, "ca", "reitos cluster", &authority, e);
    if (rc == 0)
        rc = cluster_write_json(dir, "cluster.json", settings, e);
    for (size_t i = 0; i < json_array_size(hosts) && rc == 0; i++)
        rc = cluster_write_join_file(dir, &authority, json_array_get(hosts, i), settings, e);
    link_identity_free(&authority);
    return rc;
}

static int enrol_user(const struct session *s, const char *name, struct err *e)
{
    autofree char *account = xasprintf(SITE_USER_ACCOUNT, name);
    autofree char *prefix = xasprintf("users/%s", name);
    autofree char *key_range = xasprintf("%s/", prefix);
    autofree char *dir = xasprintf("%s/users/%s", s->site.root.path, name);
    autofree char *installed = NULL;
    autojson json_t *settings = NULL;
    int rc = record_user(s, name, e);
    const json_t *user = find_user(s, name);
    const char *password = json_get_str(user, "password", "");
    long long port = json_get_int(user, "port", 0);
    if (rc == 0)
        rc = etcd_admin_add_user(s->etcd, account, password, key_range, e);
    if (rc == 0)
        rc = site_issue_credentials(&s->site, account, password, prefix, &settings, e);
    if (rc == 0) {
        json_object_update_new(settings, json_pack("{s:s,s:I,s:I}", "secret",
                                                   json_get_str(user, "secret", ""), "http_port",
                                                   port, "node_port", port + 1));
        rc = write_user_folder(s, dir, settings, e);
    }
    if (rc == 0 && !cli_given(s->cli, "no-install"))
        rc = install_in_home(name, dir, &installed, e);
    if (rc < 0)
        return err_wrap(e, "cannot enrol %s", name);
    printf("Enrolled %s: HTTP port %lld, node port %lld, join files in %s\n", name, port, port + 1,
           installed ? installed : dir);
    return 0;
}

static int warn_about_old_etcd(const struct session *s, struct err *e)
{
    autofree char *version = NULL;
    int rc = etcd_admin_version(s->etcd, &version, e);
    if (rc == 0 && etcd_version_has_role_bypass(version))
        fprintf(stderr,
                "warning: etcd %s has published vulnerabilities that let a user bypass roles and "
                "access other users' metadata. Unless all users are trusted, run the latest "
                "release of etcd 3.6 or later.\n",
                version);
    return rc;
}

int site_enrol_users(struct cli *c, struct err *e)
{
    struct session s = {.cli = c};
    int rc = site_folder_open(c, false, &s.site, e);
    for (int i = 1; i < c->noperands && rc == 0; i++)
        rc = check_account(c, c->operands[i], e);
    if (rc == 0)
        rc = connect_as_root(&s, e);
    if (rc == 0)
        rc = warn_about_old_etcd(&s, e);
    if (rc == 0)
        rc = etcd_admin_add_user(s.etcd, SITE_BROKER_ACCOUNT,
                                 json_get_str(s.site.config, "broker_password", ""),
                                 SITE_BROKER_PREFIX "/", e);
    for (int i = 1; i < c->noperands && rc == 0; i++)
        rc = enrol_user(&s, c->operands[i], e);
    etcd_admin_close(s.etcd);
    site_folder_close(&s.site);
    return rc;
}

/* ---- remove ---- */

static int remove_user(const struct session *s, const char *name, struct err *e)
{
    autofree char *account = xasprintf(SITE_USER_ACCOUNT, name);
    int rc = etcd_admin_remove_user(s->etcd, account, e);
    if (rc < 0)
        return rc;
    json_object_del(find_user(s, name), "password");
    rc = site_folder_save(&s->site, e);
    if (rc == 0)
        printf("Revoked the etcd account of %s\n", name);
    return rc;
}

int site_remove_users(struct cli *c, struct err *e)
{
    struct session s = {.cli = c};
    int rc = site_folder_open(c, false, &s.site, e);
    for (int i = 1; i < c->noperands && rc == 0; i++)
        if (!find_user(&s, c->operands[i]))
            rc = err_set(e, ERR_NOT_FOUND, "%.64s is not enrolled", c->operands[i]);
    if (rc == 0)
        rc = connect_as_root(&s, e);
    for (int i = 1; i < c->noperands && rc == 0; i++)
        rc = remove_user(&s, c->operands[i], e);
    etcd_admin_close(s.etcd);
    site_folder_close(&s.site);
    return rc;
}
