#include "cli/provision/demand_settings.h"

#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "cli/provision/cluster_files.h"

#define DEFAULT_MAX_JOBS 10

/* All that may select the jobs' hardware. A GPU profile is valid only for the same words. */
static json_t *job_options(const struct cli *c)
{
    json_t *words = json_pack("[s?,s?]", cli_value(c, "partition"), sys.env("SLURM_CLUSTERS"));
    for (int i = 1; i < c->noperands; i++)
        json_array_append_new(words, json_string(c->operands[i]));
    for (char **entry = environ; *entry; entry++) {
        if (text_starts_with(*entry, "SBATCH_"))
            json_array_append_new(words, json_string(*entry));
    }
    return words;
}

/* For python/reitos/demand/mounts.py. */
static int record_mounts(const char *dir, struct err *e)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX), mounts = BUF_INIT(BUF_DEFAULT_MAX / 2);
    autofree char *path = xasprintf("%s/server-mounts", dir);
    int rc = fs_read_path("/proc/sys/kernel/random/boot_id", mounts.max, &text, e);
    if (rc == 0)
        rc = fs_read_path("/proc/self/mountinfo", mounts.max, &mounts, e);
    if (rc < 0)
        return rc;
    buf_add(&text, "%s", buf_str(&mounts));
    return fs_write_path(path, buf_str(&text), text.len, 0600, e);
}

static const char *shared_folder(const struct cli *c)
{
    if (cli_given(c, "kubernetes") && sys.env("HOME"))
        return sys.env("HOME");
    return cli_value(c, "root") ? cli_value(c, "root") : c->conf.root;
}

int demand_settings_for_server(const struct cli *c, const char *dir, struct err *e)
{
    int64_t max_jobs = 0;
    int rc = cli_number(c, "max-jobs", DEFAULT_MAX_JOBS, &max_jobs, e);
    if (rc < 0)
        return rc;
    if (max_jobs < 1)
        return err_set(e, ERR_INVALID, "--max-jobs must be at least 1");
    if (record_mounts(dir, e) < 0)
        return e->code;
    autofree char *root = realpath(shared_folder(c), NULL);
    autojson json_t *settings =
        json_pack("{s:I,s:b,s:o?,s:o*,s:s}", "max_jobs", (json_int_t)max_jobs, "explicit_requests",
                  cli_given(c, "explicit-requests"), "job_options", job_options(c), "root",
                  json_string(root), "worker", cli_given(c, "kubernetes") ? "pod" : "job");
    sys_default_env("REITOS_STATE_DEMAND_SERVER", dir);
    return cluster_write_json(dir, "on-demand.json", settings, e);
}

void demand_settings_for_job(const char *dir)
{
    sys_default_env("REITOS_STATE_DEMAND_JOB", dir);
}
