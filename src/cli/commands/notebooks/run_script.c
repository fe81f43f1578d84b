#include "cli/commands/notebooks/run_script.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/files/fs.h"
#include "base/messages.h"
#include "cli/commands/notebooks/run_choice.h"
#include "cli/commands/notebooks/run_queue.h"
#include "cli/core/python_module.h"
#include "cli/runner/resume_plan.h"
#include "cli/runner/run_name.h"
#include "cli/runner/run_origin.h"
#include "cli/runner/script_footprint.h"
#include "cli/runner/script_store.h"

#define OWN_ARGS 10 /* that reitos.script.command takes before the script's */
#define ONE_PROCESS "start the launcher itself with reitos run --resume -- COMMAND"
#define STEP "REITOS_STEP" /* starts with the number of operands that are the interpreter's */
#define FALLBACK "REITOS_STEP_FALLBACK" /* its interpreter; see script/common/step.py */
#define FROM "REITOS_FROM"              /* see script/command.py */
#define LOADING "REITOS_STORE_LOADING"  /* likewise */
#define SHEBANG_MAX 256

bool run_script_is_named(const char *operand)
{
    return fnmatch("*.py", operand, 0) == 0;
}

static bool has_python_shebang(const char *path)
{
    struct stat st;
    char line[SHEBANG_MAX + 1] = "";
    if (stat(path, &st) < 0 || !S_ISREG(st.st_mode))
        return false;
    autofd int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || read(fd, line, SHEBANG_MAX) < 0)
        return false;
    line[strcspn(line, "\n")] = 0;
    return fnmatch("#!*python*", line, 0) == 0;
}

bool run_script_is_requested(const struct cli *c)
{
    const char *first = c->operands[0];
    if (sys.env(STEP) || run_script_is_named(first))
        return true;
    if (c->starts_with_dashes && cli_given(c, "resume") && access(first, X_OK) == 0)
        return false; /* a command, which has its own interpreter */
    return has_python_shebang(first);
}

int run_script_refuse_launcher(const char *operand, struct err *e)
{
    const char *program = basename(operand);
    if (conf_word("python|python3|uv|bash|torchrun|accelerate|deepspeed|mpirun|mpiexec|srun",
                  program))
        return err_set(e, ERR_INVALID, "put a command after --: reitos run --resume -- %s ARGS",
                       program);
    return 0;
}

static int require_one_process(struct err *e)
{
    static const char *const sizes[] = {"WORLD_SIZE", "OMPI_COMM_WORLD_SIZE", "PMI_SIZE"};
    if (sys.env("TORCHELASTIC_RUN_ID"))
        return err_set(e, ERR_INVALID, "--resume does not work under torchrun: " ONE_PROCESS);
    for (size_t i = 0; i < COUNTOF(sizes); i++) {
        const char *size = sys.env(sizes[i]);
        if (size && *size && !conf_word("0|1", size))
            return err_set(e, ERR_INVALID, "--resume does not work with %s=%.20s: " ONE_PROCESS,
                           sizes[i], size);
    }
    return 0;
}

int run_script_check_options(const struct cli *c, struct err *e)
{
    for (int i = 0; i < c->nvalues; i++)
        if (!conf_word(
                "resume|from|name|apply|as-saved|dry-run|drill|json|output|data|mirror|need|broker|"
                "fork|retry|stall|requeue|kept|elastic",
                c->values[i].option->name))
            return err_set(e, ERR_INVALID,
                           "--%s is for notebooks; put the script's own arguments after --",
                           c->values[i].option->name);
    if (cli_given(c, "output") && !cli_given(c, "resume"))
        return err_set(e, ERR_INVALID,
                       "-o needs --resume; put the script's own arguments after --");
    return run_name_prepare(c, e);
}

/* "src/train.py" has "train.resume", and "train.7.resume" in task 7 of a job array. Heap. */
static char *name_run_file(const struct cli *c)
{
    const char *script = basename(c->operands[0]);
    if (cli_given(c, "output"))
        return xstrdup(cli_value(c, "output"));
    size_t length = strlen(script) - (run_script_is_named(script) ? strlen(".py") : 0);
    autofree char *stem = xstrndup(script, length);
    return run_name_path(c, stem, "resume");
}

uint32_t run_script_hash(const char *text)
{
    uint32_t hash = 2166136261U;
    for (const char *p = text; *p; p++)
        hash = (hash ^ (unsigned char)*p) * 16777619U;
    return hash;
}

/* Every process of a run must order its sets in the same way. Returns whether it set the seed. */
static bool set_hash_seed(const char *run_file)
{
    if (sys.env("PYTHONHASHSEED"))
        return false;
    autofree char *text = xasprintf("%u", run_script_hash(run_file));
    sys_default_env("PYTHONHASHSEED", text);
    return true;
}

/* The array has room for `before` words, then the operands and NULL. Heap. */
static const char **make_args(const struct cli *c, size_t before)
{
    const char **args = xcalloc(before + (size_t)c->noperands + 1, sizeof *args);
    for (int i = 0; i < c->noperands; i++)
        args[before + (size_t)i] = c->operands[i];
    return args;
}

static int exec_plainly(const struct cli *c, const char *python, struct err *e)
{
    autofree const char **args = make_args(c, 1);
    args[0] = python;
    script_footprint_watch(c->conf.data, c->operands[0]);
    execvp(python, (char *const *)args);
    return err_set(e, ERR_UNAVAILABLE, "cannot start %s: %s", python, strerror(errno));
}

/* `python` is the interpreter, then its options and NULL. */
static int exec_resumably(const struct cli *c, const char *const *python, struct err *e)
{
    struct script_store store;
    autofree char *name = name_run_file(c);
    autofree char *folder = getcwd(NULL, 0);
    if (!folder)
        return err_errno(e, errno, "the working directory");
    autofree char *run_file = name[0] == '/' ? xstrdup(name) : xasprintf("%s/%s", folder, name);
    int rc = script_store_start(c, run_file, &store, e);
    if (rc < 0)
        return rc;
    sys_set_env(LOADING, "1");
    fcntl(store.control, F_SETFD, 0);
    fcntl(store.run_file, F_SETFD, 0);
    autofree char *control = xasprintf("%d", store.control);
    autofree char *file = xasprintf("%d", store.run_file);
    autofree char *interval = xasprintf("%lld", (long long)c->conf.autosave_interval);
    autofree char *notify_after = xasprintf("%lld", (long long)c->conf.notify_after);
    const char *own[OWN_ARGS] = {c->conf.data,
                                 store.kernel,
                                 control,
                                 name,
                                 file,
                                 interval,
                                 set_hash_seed(run_file) ? "seeded" : "",
                                 c->conf.notify_command,
                                 notify_after,
                                 c->conf.mirror};
    autofree const char **args = make_args(c, OWN_ARGS);
    for (size_t i = 0; i < OWN_ARGS; i++)
        args[i] = own[i];
    struct python_module module = {.python = python[0],
                                   .options = python + 1,
                                   .name = "reitos.script.command",
                                   .args = args,
                                   .is_observed = true};
    return python_module_exec(&module, e);
}

/* Whether the program is to run plainly after this error of the store. No code marks damage. */
static bool runs_despite(const struct err *e)
{
    if (!strstr(e->msg, "reitos store repair") || sys.env("REITOS_DRY_RUN") || sys.env(FROM) ||
        run_choice_is_fork() || resume_rules_parse(sys.env("REITOS_CONTINUE")).demands_savepoint)
        return false;
    fprintf(stderr, "reitos: " MSG_STORE_DAMAGED_TEXT "\n", e->msg);
    return true;
}

/* Whether STEP describes a program of the user's that is neither a rank nor going back. */
static bool is_lone_step(void)
{
    autojson json_t *step = json_loads(strchrnul(sys.env(STEP), ' '), 0, NULL);
    return json_array_size(json_object_get(step, "command_line")) > 0 &&
           json_get_int(step, "size", 0) == 1 && !json_get_int(step, "from_version", 0) &&
           !json_get_bool(step, "is_discarded", 0);
}

/* The hook has replaced a Python program of a job with this process, which starts it again. */
static int exec_step(const struct cli *c, struct err *e)
{
    size_t count = strtoul(sys.env(STEP), NULL, 10);
    if (count == 0 || count >= (size_t)c->noperands)
        return err_set(e, ERR_INVALID, STEP " is for internal use; unset it");
    autofree const char **python = xcalloc(count + 1, sizeof *python);
    for (size_t i = 0; i < count; i++)
        python[i] = c->operands[i];
    struct cli script = *c;
    script.operands += count;
    script.noperands -= (int)count;
    int rc = exec_resumably(&script, python, e);
    if (!sys.env(FALLBACK) && is_lone_step() && runs_despite(e)) {
        sys_set_env(FALLBACK, python[0]);
        run_script_fall_back();
    }
    return rc;
}

void run_script_fall_back(void)
{
    static const char code[] =
        "import json, os, sys\n"
        "del os.environ['" FALLBACK "']\n"
        "step = json.loads(os.environ.pop('" STEP "').partition(' ')[2])\n"
        "os.execv(sys.executable, [sys.executable, *step['command_line'][1:]])";
    const char *python = sys.env(FALLBACK);
    if (!python || !sys.env(STEP))
        return;
    fputs("reitos: The program runs without savepoints.\n", stderr);
    execl(python, python, "-I", "-c", code, NULL);
}

int run_script(const struct cli *c, struct err *e)
{
    struct paths paths;
    bool resumes = cli_given(c, "resume");
    if (sys.env(STEP))
        return exec_step(c, e);
    int rc = run_script_check_options(c, e);
    if (rc < 0 || (resumes && (rc = require_one_process(e)) < 0))
        return rc;
    if (access(c->operands[0], R_OK) < 0)
        return err_set(e, ERR_INVALID, "%s: %s", c->operands[0], strerror(errno));
    if (run_choice_goes_back(c))
        sys_set_env(FROM, cli_value(c, "from"));
    if ((rc = run_queue_join(c, c->operands[0], e)) < 0)
        return rc;
    if (resumes)
        run_origin_export(c, "script", NULL);
    paths_find(&paths, &c->conf);
    const char *python[] = {paths.python, NULL};
    rc = resumes ? exec_resumably(c, python, e) : exec_plainly(c, paths.python, e);
    if (resumes && runs_despite(e))
        rc = exec_plainly(c, paths.python, e);
    paths_free(&paths);
    return rc;
}
