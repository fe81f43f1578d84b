#include "cli/provision/slurm_client.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <wordexp.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/process/child.h"
#include "cli/provision/cluster_files.h"

#define ANSWER_MAX ((size_t)1 << 20)
#define ANSWER_S 600 /* sbatch retries for minutes while the controller is busy */
#define ARGUMENTS_MAX 8
#define CLUSTERS_FILE "slurm-clusters.json" /* {name: true} for those that have received jobs */

/* SQUEUE_* variables would hide jobs from squeue. The array is on the heap; its strings are not. */
static char **environ_without_squeue_filters(void)
{
    size_t count = 0;
    while (environ[count])
        count++;
    char **kept = xcalloc(count + 1, sizeof *kept), **end = kept;
    for (char **entry = environ; *entry; entry++) {
        if (!text_starts_with(*entry, "SQUEUE_"))
            *end++ = *entry;
    }
    return kept;
}

/* The command's output, without the final newline; heap. It reads from the file `in`. */
static int ask(const char *const *argv, const char *in, char **ret, struct err *e)
{
    int status = 0;
    autobuf struct buf said = BUF_INIT(ANSWER_MAX);
    autofree char **envp = strcmp(argv[0], "squeue") ? NULL : environ_without_squeue_filters();
    struct child child = {.argv = argv,
                          .envp = envp,
                          .input = in,
                          .output = &said,
                          .merge_errors = true,
                          .timeout_s = ANSWER_S};
    int rc = child_run(&child, &status, e);
    while (said.len && said.data[said.len - 1] == '\n')
        said.data[--said.len] = '\0';
    if (rc == ERR_NOT_FOUND)
        return err_set(e, ERR_UNAVAILABLE,
                       "%s: not found; run this command on a host with the Slurm client tools",
                       argv[0]);
    if (rc == 0 && status)
        return err_set(e, ERR_UNAVAILABLE, "%s: %s", argv[0],
                       said.len ? buf_str(&said) : "the command failed");
    if (rc == 0)
        *ret = buf_steal(&said);
    return rc;
}

/* The sbatch command for a script. SBATCH_* variables override a script's options but not
 * arguments, so the options that slurm_write_script() wrote are repeated as arguments. */
static int submit_command(const char *script, wordexp_t *ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(ANSWER_MAX);
    int rc = fs_read_path(script, ANSWER_MAX, &text, e);
    if (rc < 0)
        return rc;
    const char *line = strstr(buf_str(&text), SLURM_DIRECTIVE SLURM_FIRST_OPTION " '");
    line = line ? line + strlen(SLURM_DIRECTIVE) : "";
    autofree char *command = xasprintf("sbatch --parsable %.*s", (int)strcspn(line, "\n"), line);
    if (wordexp(command, ret, WRDE_NOCMD) != 0)
        return err_set(e, ERR_PARSE, "%s: cannot parse the #SBATCH line", script);
    return 0;
}

/* `cluster` is "" for the default one. */
static int ask_cluster(const char *cluster, const char *const *command, char **ret, struct err *e)
{
    autofree char *option = xasprintf("--clusters=%s", cluster);
    const char *argv[ARGUMENTS_MAX + 1] = {*command++};
    size_t count = 1;
    if (*cluster)
        argv[count++] = option;
    while (*command && count < ARGUMENTS_MAX)
        argv[count++] = *command++;
    return ask(argv, "/dev/null", ret, e);
}

/* ---- submitting ---- */

static int read_clusters(const char *dir, json_t **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/" CLUSTERS_FILE, dir);
    if (access(path, F_OK) == 0)
        return cluster_read_json(path, ret, e);
    *ret = json_object();
    return 0;
}

static int remember_cluster(const char *dir, const char *cluster, struct err *e)
{
    autojson json_t *clusters = NULL;
    int rc = read_clusters(dir, &clusters, e);
    if (rc < 0 || json_object_get(clusters, cluster))
        return rc;
    json_set_bool(clusters, cluster, true);
    return cluster_write_json(dir, CLUSTERS_FILE, clusters, e);
}

/* Finds the line JOB or JOB;CLUSTER among the warnings of sbatch and its plugins. */
static int find_job_id(const char *output, struct job_id *ret, struct err *e)
{
    autofree char *copy = xstrdup(output);
    struct job_id job = {0};
    char *lines = copy;
    for (char *line; (line = strsep(&lines, "\n"));) {
        const char *number = strsep(&line, ";");
        if (!*number || number[strspn(number, "0123456789")])
            continue;
        snprintf(job.name, sizeof job.name, "%s", number);
        snprintf(job.scope, sizeof job.scope, "%s", line ? line : "");
    }
    if (!*job.name)
        return err_set(e, ERR_PROTOCOL, "sbatch printed no job ID: %s", output);
    *ret = job;
    return 0;
}

int slurm_submit(const char *dir, const char *script, struct job_id *ret, struct err *e)
{
    wordexp_t command = {0};
    autofree char *output = NULL;
    struct err why = {0};
    int rc = submit_command(script, &command, e);
    if (rc < 0)
        return rc;
    rc = ask((const char *const *)command.we_wordv, script, &output, e);
    wordfree(&command);
    if (rc == 0)
        rc = find_job_id(output, ret, e);
    if (rc == 0 && *ret->scope && remember_cluster(dir, ret->scope, &why) < 0)
        log_warn("cannot record the job's cluster; stop the job with scancel", "job", ret->name,
                 "reason", why.msg, NULL);
    return rc;
}

/* ---- querying ---- */

int slurm_time_limit(const char *job, char **ret, struct err *e)
{
    autofree char *jobs = xasprintf("--jobs=%s", job);
    return ask_cluster("", (const char *[]){"squeue", "--noheader", jobs, "--format=%l", NULL}, ret,
                       e);
}

int slurm_job_memory(const struct job_id *job, int64_t *ret_mib, struct err *e)
{
    autofree char *jobs = xasprintf("--jobs=%s", job->name), *text = NULL;
    const char *argv[] = {"squeue", "--noheader", jobs, "--Format=tres-alloc:500", NULL};
    int rc = ask_cluster(job->scope, argv, &text, e);
    if (rc < 0)
        return rc;
    const char *field = text ? strstr(text, ",mem=") : NULL; /* as in cpu=1,mem=1.50G,node=1 */
    char *unit = NULL;
    double size = field ? strtod(field + strlen(",mem="), &unit) : 0;
    if (!(size > 0 && size < INT32_MAX) || !*unit || !strchr("MGT", *unit))
        return err_set(e, ERR_NOT_FOUND, "squeue shows no memory for job %s", job->name);
    for (const char *smaller = "MGT"; *smaller != *unit; smaller++)
        size *= 1024;
    *ret_mib = (int64_t)size;
    return 0;
}

/* Without --jobs, because squeue then fails for a forgotten job as it does for a real error. */
int slurm_job_state(const struct job_id *job, json_t **ret, struct err *e)
{
    autofree char *user = xasprintf("--user=%u", (unsigned)getuid()), *text = NULL;
    const char *argv[] = {
        "squeue", "--all", "--states=all", "--noheader", user, "--format=%A|%T|%S|%r", NULL};
    int rc = ask_cluster(job->scope, argv, &text, e);
    if (rc < 0)
        return rc;
    *ret = NULL;
    char *lines = text;
    for (char *line; !*ret && (line = strsep(&lines, "\n"));) {
        const char *name = strsep(&line, "|"), *state = strsep(&line, "|");
        const char *start = strsep(&line, "|");
        if (line && strcmp(name, job->name) == 0)
            *ret = json_pack("{s:s,s:o*,s:o*}", "state", state, "start", json_string(start),
                             "reason", json_string(line));
    }
    return 0;
}

static int add_jobs(const char *dir, const char *cluster, json_t *jobs, struct err *e)
{
    autofree char *user = xasprintf("--user=%u", (unsigned)getuid()), *text = NULL;
    const char *argv[] = {"squeue", "--all", "--noheader", user, "--format=%A %T %k", NULL};
    int rc = ask_cluster(cluster, argv, &text, e);
    char *lines = text;
    for (char *line; (line = strsep(&lines, "\n"));) {
        const char *job = strsep(&line, " "), *state = strsep(&line, " ");
        if (line && strcmp(line, dir) == 0)
            json_object_set_new(
                jobs, job,
                json_pack("{s:s,s:s,s:s}", "job", job, "state", state, "cluster", cluster));
    }
    return rc;
}

int slurm_list_jobs(const char *dir, json_t **ret, struct err *e)
{
    autojson json_t *jobs = json_object(), *clusters = NULL;
    int rc = add_jobs(dir, "", jobs, e);
    if (rc == 0)
        rc = read_clusters(dir, &clusters, e);
    if (rc < 0)
        return rc;
    const char *cluster;
    json_t *unused;
    json_object_foreach(clusters, cluster, unused)
    {
        struct err why = {0};
        if (add_jobs(dir, cluster, jobs, &why) < 0) /* it may have been retired since */
            log_warn("cannot list jobs", "cluster", cluster, "reason", why.msg, NULL);
    }
    *ret = STEAL(jobs);
    return 0;
}

/* ---- stopping ---- */

int slurm_cancel(const char *job, const char *cluster, struct err *e)
{
    autofree char *output = NULL;
    return ask_cluster(cluster, (const char *[]){"scancel", "--quiet", job, NULL}, &output, e);
}

int slurm_end_job(const json_t *listed, struct err *e)
{
    const char *job = json_get_str(listed, "job", ""),
               *cluster = json_get_str(listed, "cluster", "");
    if (strcmp(json_get_str(listed, "state", ""), "PENDING") == 0)
        return slurm_cancel(job, cluster, e);
    autofree char *output = NULL;
    const char *argv[] = {"scancel", "--batch", "--signal=INT", job, NULL}; /* see noderun.c */
    return ask_cluster(cluster, argv, &output, e);
}
