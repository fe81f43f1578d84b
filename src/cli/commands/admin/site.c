/* reitos site: options and actions. The work is done in cli/provision. */
#include <string.h>

#include "base/alloc.h"
#include "cli/provision/site_folder.h"

static int run_site(struct cli *c, struct err *e)
{
    static const struct {
        const char *name;
        cli_run_fn run;
    } actions[] = {{"init", site_run_init},
                   {"join", site_run_join},
                   {"enrol", site_enrol_users},
                   {"enroll", site_enrol_users},
                   {"remove", site_remove_users}};
    for (size_t i = 0; i < COUNTOF(actions); i++)
        if (!strcmp(c->operands[0], actions[i].name))
            return actions[i].run(c, e);
    return err_set(e, ERR_INVALID, "unknown action %.40s; use init, join, enrol or remove",
                   c->operands[0]);
}

static const struct cli_option options[] = {
    {"dir", 'd', "DIR",
     "site folder (default: reitos-site); join: destination (default: " SITE_HOST_FOLDER ")"},
    {"bind", 0, "IP", "join: address that etcd listens on (default: the host's address)"},
    {"first-port", 0, "PORT", "enrol: lowest port to assign; each user gets two (default: 20000)"},
    {"no-install", 0, NULL, "enrol: do not copy the join files to the user's home folder"},
    CLI_OPTIONS_END};

const struct cli_command cli_site = {
    .name = "site",
    .operands = "init HOST... | join FILE | enrol USER... | remove USER...",
    .summary = "share several hosts between several users",
    .description =
        "init: creates the site folder, with a join file for each host (NAME or NAME=ADDRESS). The "
        "first five hosts run etcd. Run it again to add hosts.\n"
        "join: run as root on each host. Installs the configuration of etcd and the broker.\n"
        "enrol: run as root once etcd is up. Gives each Unix user a private cluster: an etcd "
        "account, a certificate authority, ports, and join files in ~/.reitos-site. It is safe to "
        "repeat.\n"
        "remove: revokes a user's etcd account. Files and saved state are kept.",
    .examples = "reitos site init h1=10.0.0.1 h2=10.0.0.2 h3=10.0.0.3\n"
                "reitos site join h1.join\n"
                "reitos site enrol ada bob",
    .options = options,
    .min = 2,
    .max = -1,
    .flags = CLI_NO_CONF,
    .run = run_site,
};
