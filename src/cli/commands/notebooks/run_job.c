#include "cli/commands/notebooks/run_job.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <regex.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/files/fs.h"
#include "base/messages.h"
#include "base/sys.h"
#include "cli/commands/notebooks/command_process.h"
#include "cli/commands/notebooks/run_choice.h"
#include "cli/commands/notebooks/run_queue.h"
#include "cli/commands/notebooks/run_script.h"
#include "cli/core/python_module.h"
#include "cli/runner/run_name.h"
#include "cli/runner/run_origin.h"
#include "cli/runner/script_footprint.h"

#define HOOK "python/reitos/script/hook"
#define NODE "SLURMD_NODENAME"
#define PATIENCE_S 120 /* for the command's first Python program */
#define SCAN_MAX 65536 /* bytes of a shell script */
#define REFUSED 2      /* an exit code */
#define BOM "\xef\xbb\xbf"
/* Outside a comment: `python -I`, -E or -S, `env -i`, and the ways to unset the variable. */
#define IGNORES_HOOK                                                                               \
    "^([^#]*[^#[:alnum:]_.-])?((python[0-9.]*|PYTHON}?)\"?( +-[BOPbdqsuv]+)* +-[BOPbdqsuv]*[EIS]|" \
    "env +-i |(env +-u *|unset +([[:alnum:]_]+ +)*)PYTHONPATH)"

struct job {
    const struct cli *cli;
    char *attempt;          /* this process's own folder, inside the job's */
    char *writes;           /* the variable that names the command's journal; may be NULL */
    bool may_follow_others; /* earlier attempts may be unfinished */
    bool has_warned;
    bool is_paused; /* a step has ended the command; see python/reitos/script/pausing */
    struct script_footprint *footprint;
};

/* Empty unless it is a regular file. Heap. */
static char *read_start(const char *path)
{
    struct stat st;
    char *text = xcalloc(SCAN_MAX + 1, 1);
    if (stat(path, &st) < 0 || !S_ISREG(st.st_mode))
        return text;
    autofd int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || read(fd, text, SCAN_MAX) < 0)
        text[0] = 0;
    return text;
}

bool run_job_is_named(const struct cli *c)
{
    const char *first = c->operands[0];
    struct stat st;
    if (!c->starts_with_dashes || !cli_given(c, "resume") || !strcmp(first, "-"))
        return false;
    if (!fnmatch("*.ipynb", first, 0) || !fnmatch("*.json", first, 0))
        return false;
    if (stat(first, &st) == 0 && S_ISFIFO(st.st_mode))
        return false;
    autofree char *start = read_start(first);
    return start[strspn(start, BOM " \t\r\n")] != '{'; /* a notebook needs no suffix */
}

/* That of the first script or module, or else the program's. Options are left out, because ports
 * and IDs differ when a job is requeued. Heap. */
static char *name_job(const struct cli *c)
{
    for (int i = 0; i < c->noperands; i++) {
        const char *word = basename(c->operands[i]);
        if (!fnmatch("[!-]*.py", word, 0) || !fnmatch("[!-]*.sh", word, 0))
            return xstrndup(word, strlen(word) - strlen(".py"));
        if (i > 0 && !strcmp(c->operands[i - 1], "-m") && fnmatch("torch.*", word, 0))
            return xstrdup(word);
    }
    return xstrdup(basename(c->operands[0]));
}

static char *absolute(const char *path)
{
    autofree char *here = getcwd(NULL, 0);
    return path[0] == '/' || !here ? xstrdup(path) : xasprintf("%s/%s", here, path);
}

/* The suffix keeps it out of the steps' files (state/common/ignored_paths.py). Heap. */
static char *name_folder(const struct cli *c)
{
    const char *given = cli_value(c, "output");
    if (given) {
        autofree char *path = absolute(given);
        if (!fnmatch("*.resume.d", path, 0))
            return STEAL(path);
        return xasprintf("%s%s", path, fnmatch("*.resume", path, 0) ? ".resume.d" : ".d");
    }
    autofree char *job = name_job(c);
    autofree char *stem = xasprintf("%.100s", job);
    autofree char *name = run_name_path(c, stem, "resume.d");
    return absolute(name);
}

/* Returns a descriptor whose lock tells other attempts that this one is running. */
static int begin_attempt(const struct cli *c, struct job *job, struct err *e)
{
    char id[SYS_UUID_MAX];
    autofree char *folder = name_folder(c);
    /* See python/reitos/script/common/earlier_attempts.py. */
    autofree char *record = xasprintf("%s/unfinished/%u", c->conf.data, run_script_hash(folder));
    job->may_follow_others = access(folder, F_OK) == 0 || access(record, F_OK) == 0;
    sys_uuid(id);
    job->attempt = xasprintf("%s/attempt-%s", folder, id);
    autofree char *path = xasprintf("%s/running", job->attempt);
    int rc = fs_mkdirs(job->attempt, 0700, e);
    if (rc < 0) {
        autofree char *why = xstrdup(e->msg);
        return err_set(e, rc, "%s; choose another folder with -o", why);
    }
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "cannot write %s (choose another folder with -o)", path);
    flock(fd, LOCK_EX | LOCK_NB); /* a file system without locks keeps the folder */
    return fd;
}

/* `path` is absolute, and need not exist. */
static bool is_on_network(const char *path)
{
    autofree char *folder = xstrdup(path);
    while (*folder && access(folder, F_OK) < 0)
        *strrchr(folder, '/') = 0;
    return fs_network_type(*folder ? folder : "/") != NULL;
}

/* What job.py needs, as NAME=VALUE between NULs. Variables may be secret, so they are hashed. */
static int describe_job(const struct cli *c, const struct job *job, struct err *e)
{
    autofree char *path = xasprintf("%s/job", job->attempt);
    autofree char *data = absolute(c->conf.data);
    FILE *file = fopen(path, "we");
    if (!file)
        return err_errno(e, errno, "cannot write %s", path);
    fprintf(file, "pid=%d%cdata=%s%c", getpid(), 0, data, 0);
    autofree char *here = getcwd(NULL, 0);
    fprintf(file, "folder=%s%c", here ? here : "/", 0);
    if (is_on_network(data))
        fprintf(file, "network_data=1%c", 0);
    struct utsname host;
    if (!cli_given(c, "data") && uname(&host) == 0) { /* it may not suit the job's other nodes */
        fprintf(file, "data_host=%s%c", host.nodename, 0);
        fprintf(file, "data_node=%s%c", sys.env(NODE) ? sys.env(NODE) : "", 0);
    }
    if (*c->conf.mirror) {
        bool is_path = strcmp(c->conf.mirror, "none") != 0 && !strstr(c->conf.mirror, "://");
        autofree char *mirror = is_path ? absolute(c->conf.mirror) : xstrdup(c->conf.mirror);
        fprintf(file, "mirror=%s%c", mirror, 0);
    }
    if (sys.env("PYTHONPATH"))
        fprintf(file, "pythonpath=%s%c", sys.env("PYTHONPATH"), 0);
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        struct stat st;
        if (fstat(fd, &st) == 0)
            fprintf(file, "stream%d=%ju:%ju%c", fd, (uintmax_t)st.st_dev, (uintmax_t)st.st_ino, 0);
    }
    fputs("variables=", file);
    for (char **entry = environ; *entry; entry++)
        fprintf(file, "%u ", run_script_hash(*entry));
    return fclose(file) ? err_errno(e, errno, "cannot write %s", path) : 0;
}

/* Empty unless the operand may be one. Heap. */
static char *read_shell_script(const struct cli *c, int index)
{
    const char *word = c->operands[index];
    return read_start(index == 0 || !fnmatch("*.sh", word, 0) ? word : "");
}

/* A shell script that assigns PYTHONPATH without its old value removes the hook. */
static void warn_of_lost_hook(const struct cli *c, struct job *job)
{
    for (int i = 0; i < c->noperands && !job->has_warned; i++) {
        const char *word = c->operands[i];
        autofree char *start = read_shell_script(c, i);
        autofree char *text = xasprintf("%s\n%s", word, start);
        char *rest = text;
        for (char *line; !job->has_warned && (line = strsep(&rest, "\n"));) {
            const char *found = strstr(line, "PYTHONPATH=");
            if (found && line[strspn(line, " \t")] != '#')
                job->has_warned = !strstr(found + 1, "PYTHONPATH");
        }
    }
    if (job->has_warned)
        fputs("reitos: The command replaces PYTHONPATH, so the programs that follow take no "
              "savepoints. Extend it instead, as in PYTHONPATH=\"src:$PYTHONPATH\".\n",
              stderr);
}

/* warn_unless_hooked() comes late, and misses it if another program of the command has the hook. */
static void warn_of_ignored_hook(const struct cli *c, struct job *job)
{
    regex_t pattern;
    int rc = regcomp(&pattern, IGNORES_HOOK, REG_EXTENDED | REG_NEWLINE | REG_NOSUB);
    assert(rc == 0);
    for (int i = 0; i < c->noperands && !job->has_warned; i++) {
        const char *word = c->operands[i], *next = i + 1 < c->noperands ? c->operands[i + 1] : "";
        autofree char *start = read_shell_script(c, i);
        autofree char *text = xasprintf("%s %s \n%s", word, next, start);
        job->has_warned = regexec(&pattern, text, 0, NULL, 0) == 0;
        if (job->has_warned)
            fputs("reitos: The command starts a Python that ignores or lacks PYTHONPATH (-E, -I, "
                  "-S, env or unset), which takes no savepoints.\n",
                  stderr);
    }
    regfree(&pattern);
}

static void warn_unless_hooked(void *arg)
{
    struct job *job = arg;
    autofree char *mark = xasprintf("%s/hooked", job->attempt);
    if (job->has_warned || access(mark, F_OK) == 0)
        return;
    job->has_warned = true;
    fputs("reitos: No savepoints so far: the command has started no Python that reads PYTHONPATH. "
          "The options -E, -I and -S prevent that, and so does a container.\n",
          stderr);
}

/* Ours, with the job's variables. The array is on the heap; its strings are borrowed. */
static char **make_environment(char *python_path, char *job, char *writes)
{
    size_t count = 0;
    while (environ[count])
        count++;
    char **entries = xcalloc(count + 4, sizeof *entries), **end = entries;
    for (size_t i = 0; i < count; i++)
        if (fnmatch("PYTHONPATH=*", environ[i], 0) && fnmatch("REITOS_JOB=*", environ[i], 0) &&
            (!writes || fnmatch("REITOS_WRITES=*", environ[i], 0)))
            *end++ = environ[i];
    *end++ = python_path;
    *end++ = job;
    *end = writes;
    return entries;
}

/* The first script, or else as name_job(). Heap. */
static char *name_in_usage(const struct cli *c)
{
    for (int i = 0; i < c->noperands; i++) {
        const char *word = c->operands[i];
        if (!fnmatch("[!-]*.py", word, 0) || !fnmatch("[!-]*.sh", word, 0))
            return access(word, F_OK) == 0 ? xstrdup(word) : name_job(c);
    }
    return name_job(c);
}

static void start_recording(void *arg)
{
    script_footprint_start(((struct job *)arg)->footprint);
}

/* Runs a module of the package to its end. Each of its waits has a deadline. */
static int run_module(const struct cli *c, const char *name, const char *const *args,
                      int *ret_status, struct err *e)
{
    struct paths paths;
    paths_find(&paths, &c->conf);
    struct python_module module = {
        .python = paths.python, .name = name, .args = args, .isolated = true};
    struct child child = {.input = "/dev/null", .timeout_s = CHILD_NO_DEADLINE};
    int rc = python_module_run(&module, child, ret_status, e);
    paths_free(&paths);
    return rc;
}

static void stop_runs_first(void *arg, bool is_relayed)
{
    const struct job *job = arg;
    const char *args[] = {job->attempt, is_relayed ? "relayed" : "", NULL};
    struct err e = {0};
    int ignored;
    if (run_module(job->cli, "reitos.script.steps.runs_first", args, &ignored, &e) < 0)
        fprintf(stderr, "reitos: Cannot signal the runs before their launcher: %s\n", e.msg);
}

static int run_hooked(const struct cli *c, struct job *job, struct command_end *ret, struct err *e)
{
    const char *old = sys.env("PYTHONPATH") ? sys.env("PYTHONPATH") : "";
    autofree char *hook = NULL;
    int rc = installed_find(HOOK, &hook, e);
    if (rc < 0)
        return rc;
    autofree char *path = xasprintf("PYTHONPATH=%s%s%s", hook, *old ? ":" : "", old);
    autofree char *attempt = xasprintf("REITOS_JOB=%s", job->attempt);
    autofree char **environment = make_environment(path, attempt, job->writes);
    struct command_process command = {c,   environment,     PATIENCE_S,     warn_unless_hooked,
                                      job, start_recording, stop_runs_first};
    warn_of_lost_hook(c, job);
    warn_of_ignored_hook(c, job);
    autofree char *name = name_in_usage(c);
    job->footprint = script_footprint_new(c->conf.data, getpid(), name, false);
    return command_process_run(&command, ret, e);
}

/* Returns the status for `reitos run`. A failure here leaves files behind, and does not change it.
 */
static int end_attempt(const struct cli *c, const struct job *job, struct command_end end,
                       int64_t seconds)
{
    struct err e = {0};
    int verdict = 0;
    autofree char *name = name_job(c);
    autofree char *status = xasprintf("%d", end.status);
    autofree char *duration = xasprintf("%lld", (long long)seconds);
    const char *signalled = end.was_signalled ? "other" : "";
    if (end.was_terminated)
        signalled = end.relayed_sigterm ? "relayed" : "terminated";
    if (job->is_paused)
        signalled = "paused";
    const char *notify = seconds >= c->conf.notify_after ? c->conf.notify_command : "";
    if (cli_given(c, "dry-run")) { /* its success does not finish the job */
        signalled = "dry-run";
        notify = "";
    }
    const char *args[] = {job->attempt, status, signalled, name, duration, notify, NULL};
    if (run_module(c, "reitos.script.steps.job_end", args, &verdict, &e) < 0)
        fprintf(stderr, "reitos: Cannot clean up %s: %s\n", job->attempt, e.msg);
    return verdict == W_EXITCODE(RUN_EXIT_NOT_MIRRORED, 0) ? verdict : end.status;
}

/* Records the step that --from means. Returns 0, the exit code of a refusal, or an error. */
static int find_step_to_go_back(const struct cli *c, const struct job *job, struct err *e)
{
    int status = 0;
    const char *args[] = {job->attempt, cli_value(c, "from"), NULL};
    int rc = run_module(c, "reitos.script.back.of_job", args, &status, e);
    if (rc >= 0 && status == 0)
        return 0;
    end_attempt(c, job, (struct command_end){.status = W_EXITCODE(REFUSED, 0)}, 0);
    return rc < 0 ? rc : REFUSED;
}

/* Lets the command keep the files of unfinished attempts. Python reports its own failure. */
static int follow_other_attempts(const struct cli *c, struct job *job, struct err *e)
{
    int ignored;
    const char *args[] = {job->attempt, NULL};
    int rc = run_module(c, "reitos.script.steps.job_start", args, &ignored, e);
    autofree char *folder = name_folder(c);
    autofree char *writes = xasprintf("%s/writes", folder);
    if (access(writes, F_OK) == 0)
        job->writes = xasprintf("REITOS_WRITES=%s", writes);
    return rc;
}

static int run_attempt(const struct cli *c, struct job *job, struct err *e)
{
    struct command_end end;
    int64_t started_us = sys.mono_us();
    autofd int lock = begin_attempt(c, job, e);
    run_origin_export(c, "command", job->attempt);
    int rc = lock < 0 ? lock : describe_job(c, job, e);
    if (rc == 0 && run_choice_goes_back(c))
        rc = find_step_to_go_back(c, job, e);
    if (rc == 0 && job->may_follow_others && !cli_given(c, "dry-run"))
        rc = follow_other_attempts(c, job, e);
    if (rc != 0 || (rc = run_hooked(c, job, &end, e)) < 0)
        return rc;
    autofree char *pause_mark = xasprintf("%s/paused", job->attempt);
    job->is_paused = access(pause_mark, F_OK) == 0;
    if (job->is_paused)
        end.status = W_EXITCODE(RUN_EXIT_PAUSED, 0);
    if (end.status == 0)
        warn_unless_hooked(job);
    end.status = end_attempt(c, job, end, (sys.mono_us() - started_us) / 1000000);
    script_footprint_free(job->footprint);
    command_process_exit(end.status);
}

/* A dry run of a command that must not be started. Returns only on failure. */
static int exec_dry_run(const struct cli *c, struct err *e)
{
    struct paths paths;
    autofree char *folder = name_folder(c);
    const char *version = cli_given(c, "from") ? cli_value(c, "from") : "";
    const char *args[] = {folder, c->conf.data, c->conf.mirror, version, NULL};
    paths_find(&paths, &c->conf);
    struct python_module module = {
        .python = paths.python, .name = "reitos.script.dry_job", .args = args, .isolated = true};
    int rc = python_module_exec(&module, e);
    paths_free(&paths);
    return rc;
}

int run_job(const struct cli *c, struct err *e)
{
    struct job job = {.cli = c};
    int rc = run_script_check_options(c, e);
    if (rc >= 0 && cli_given(c, "fork") && !run_choice_starts_python(c))
        return err_set(e, ERR_INVALID, MSG_FORK_OF_COMMAND_TEXT);
    if (rc >= 0 && cli_given(c, "dry-run") && !run_choice_can_start_dry(c))
        return exec_dry_run(c, e);
    autofree char *name = name_job(c);
    if (rc >= 0)
        rc = run_queue_join(c, name, e);
    if (rc >= 0)
        rc = run_attempt(c, &job, e);
    script_footprint_free(job.footprint);
    free(job.attempt);
    free(job.writes);
    return rc;
}
