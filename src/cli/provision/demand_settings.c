#include "cli/provision/demand_settings.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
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
        if (!strncmp(*entry, "SBATCH_", strlen("SBATCH_")))
            json_array_append_new(words, json_string(*entry));
    }
    return words;
}

int demand_settings_for_server(const struct cli *c, const char *dir, struct err *e)
{
    int64_t max_jobs = 0;
    int rc = cli_number(c, "max-jobs", DEFAULT_MAX_JOBS, &max_jobs, e);
    if (rc < 0)
        return rc;
    if (max_jobs < 1)
        return err_set(e, ERR_INVALID, "--max-jobs must be at least 1");
    autojson json_t *settings =
        json_pack("{s:I,s:b,s:o?}", "max_jobs", (json_int_t)max_jobs, "explicit_requests",
                  cli_given(c, "explicit-requests"), "job_options", job_options(c));
    sys_default_env("REITOS_STATE_DEMAND_SERVER", dir);
    return cluster_write_json(dir, "on-demand.json", settings, e);
}

void demand_settings_for_job(const char *dir)
{
    sys_default_env("REITOS_STATE_DEMAND_JOB", dir);
}
