/* Configuration and key files that `reitos cluster` and `reitos site` generate. Blocking. Returned
 * strings and JSON values belong to the caller. Files are readable only by their owner. */
#ifndef REITOS_CLI_CLUSTER_FILES_H
#define REITOS_CLI_CLUSTER_FILES_H

#include <stdbool.h>

#include "cli/core/cli.h"
#include "wire/link_keys.h"

#define ETCD_MEMBERS_MAX 5 /* more members make etcd slower */

/* Appends {node, address} to `hosts` for each operand NAME or NAME=ADDRESS after the first operand.
 * A host that is listed already must have the same address. ERR_INVALID. */
int cluster_parse_hosts(const struct cli *c, json_t *hosts, struct err *e) WARN_UNUSED;
/* The first `members` hosts run etcd. */
char *cluster_etcd_url(const json_t *hosts, size_t members);
/* A template for cluster_install_etcd(). `is_site`: also accept the site's client certificates. */
char *cluster_etcd_config(const json_t *hosts, size_t members, size_t index, bool is_site);
/* Loads DIR/STEM.key and DIR/STEM.crt, or creates a certificate authority called `name` there. */
int cluster_load_authority(const char *dir, const char *stem, const char *name,
                           struct link_identity *ret, struct err *e) WARN_UNUSED;
/* Writes DIR/NODE.join with a new key for `host`, and the fields of `settings`. */
int cluster_write_join_file(const char *dir, const struct link_identity *authority,
                            const json_t *host, const json_t *settings, struct err *e) WARN_UNUSED;

/* The IP address on which a host listens, in URL syntax: --bind, or else that of `address`. */
int cluster_bind_address(const struct cli *c, const char *address, char **ret,
                         struct err *e) WARN_UNUSED;
/* Writes a join file's keys to `dir`, an absolute path. *ret_meta is the matching --meta. */
int cluster_install_keys(const json_t *join, const char *dir, char **ret_meta,
                         struct err *e) WARN_UNUSED;
/* Writes DIR/etcd.yml if the host is an etcd member. */
int cluster_install_etcd(const json_t *join, const char *dir, const char *bind,
                         struct err *e) WARN_UNUSED;

/* A server's workers use its hash seed, so that sets have the same order in every job. It travels
 * through the cluster folder. A failure is logged. */
void cluster_copy_hash_seed(const char *from_dir, const char *to_dir);

int cluster_read_json(const char *path, json_t **ret, struct err *e) WARN_UNUSED;
int cluster_write_json(const char *dir, const char *name, const json_t *value,
                       struct err *e) WARN_UNUSED;
int cluster_write_file(const char *dir, const char *name, const char *text,
                       struct err *e) WARN_UNUSED;

#endif
