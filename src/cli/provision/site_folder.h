/* The administrator's folder of a site, which holds all its keys and passwords. Blocking.
 *
 *     site.json         hosts, etcd passwords and each user's port
 *     ca.*              signs hosts, and so admits etcd members
 *     client-ca.*       signs etcd clients; separate, so that a user cannot act as a member
 *     HOST.join         for `reitos site join`
 *     admin/            credentials of etcd's root user
 *     users/NAME/       a user's folder, as from `reitos cluster init`
 */
#ifndef REITOS_CLI_SITE_FOLDER_H
#define REITOS_CLI_SITE_FOLDER_H

#include "base/files/fs.h"
#include "cli/provision/cluster_files.h"

/* etcd also takes a certificate's name as a user name. Host names have no dot, so these differ. */
#define SITE_BROKER_ACCOUNT "site.broker"
#define SITE_USER_ACCOUNT "user.%s"
#define SITE_BROKER_PREFIX "site"
#define SITE_HOST_FOLDER "/var/lib/reitos-site" /* default destination of `reitos site join` */

struct site_folder {
    struct fs_root root;
    int lock_fd;
    json_t *config; /* site.json; NULL in a new folder */
    struct link_identity host_authority, client_authority;
};

/* Opens --dir. Call site_folder_close() also after a failure. ERR_BUSY if another command uses it.
 */
int site_folder_open(const struct cli *c, bool create, struct site_folder *ret,
                     struct err *e) WARN_UNUSED;
void site_folder_close(struct site_folder *site);
int site_folder_save(const struct site_folder *site, struct err *e) WARN_UNUSED;
/* Join file fields for an etcd account, with a new client certificate. New reference. */
int site_issue_credentials(const struct site_folder *site, const char *account,
                           const char *password, const char *prefix, json_t **ret,
                           struct err *e) WARN_UNUSED;
json_t *site_new_password(void);

/* site_hosts.c: the actions init and join. */
int site_run_init(struct cli *c, struct err *e);
int site_run_join(struct cli *c, struct err *e);

/* site_users.c: the actions enrol and remove. */
int site_enrol_users(struct cli *c, struct err *e);
int site_remove_users(struct cli *c, struct err *e);

#endif
