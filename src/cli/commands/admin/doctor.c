/* `reitos doctor`: installation checks. The GPU checks are in python/reitos/doctor. */
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/fs.h"
#include "cli/commands/data_check.h"
#include "cli/commands/table.h"
#include "cli/core/kern.h"
#include "cli/core/python_module.h"
#include "gate/protocol.h"
#include "shimc/terminal_gate.h"

#define OUTPUT_MAX (1 << 20)
#define TIMEOUT_MAX_S 3600
#define GPU_CALLS_MAX 400 /* each has its own deadline; together they bound the whole run */
#define RECOVERY_STEPS 12
#define MESSAGE_COLUMN 22
#define GPU_REPORT "reitos-gpu-report.json"

static const char gpu_checks[] =
    "device|training|digest|speed|expandable|async|compile|graph|quantized|assert|ranks|recurrent|"
    "locking|driver|init|checkpoint|queries|gate|pytorch|remap|selftest|sharing|memory|moves|kill|"
    "trap|energy|offload|copies|helper|notebooks";

struct doctor {
    const struct cli *cli;
    json_t *checks;
    json_t *public_checks; /* the same without paths and device IDs, for the GPU report */
    json_t *summary;       /* further members of the report, from the GPU checks */
    char *python, *gate;   /* borrowed paths; `gate` is NULL if it is missing */
    int64_t timeout_s, mib;
    bool failed;
};

static bool tests_gpu(const struct cli *c)
{
    return cli_given(c, "gpu") || cli_given(c, "check");
}

static void print_result(const char *name, const json_t *result)
{
    autobuf struct buf text = BUF_INIT(OUTPUT_MAX);
    buf_add(&text, "%-9s%-12s ", json_get_str(result, "status", "failed"), name);
    conf_wrap(&text, json_get_str(result, "message", ""), MESSAGE_COLUMN, MESSAGE_COLUMN, 100);
    puts(buf_str(&text));
    fflush(stdout);
}

/* Takes the reference. Text is printed at once, because the GPU checks take a while. */
static void add_check(struct doctor *d, json_t *check)
{
    const char *name = json_get_str(check, "name", "");
    const char *status = json_get_str(check, "status", "failed");
    d->failed |= strcmp(status, "failed") == 0;
    if (!d->cli->json)
        print_result(name, check);
    json_t *redacted = json_incref(json_object_get(check, "public"));
    if (!redacted)
        redacted = json_pack("{s:s,s:s,s:s,s:{}}", "name", name, "status", status, "message",
                             "omitted, because it contains paths", "details");
    json_object_del(check, "public");
    json_array_append_new(d->public_checks, redacted);
    json_array_append_new(d->checks, check);
}

static void add_summary(struct doctor *d, json_t *summary)
{
    json_object_update(d->summary, summary);
    if (d->cli->json || cli_given(d->cli, "check"))
        return;
    const json_t *verdicts = json_object_get(summary, "verdicts");
    puts("\nVerdicts:");
    print_result("saving", json_object_get(verdicts, "saving"));
    print_result("sharing", json_object_get(verdicts, "sharing"));
}

/* Frees `message`. */
static void add_result(struct doctor *d, const char *name, bool ok, char *message)
{
    json_t *text = json_string(message);
    if (!text) { /* a path that is not UTF-8 */
        for (char *c = message; *c; c++)
            if (*c & 0x80)
                *c = '?';
        text = json_string(message);
    }
    add_check(d, json_pack("{s:s,s:s,s:o,s:{}}", "name", name, "status", ok ? "ok" : "failed",
                           "message", text, "details"));
    free(message);
}

static void consume_lines(void *arg, struct buf *output)
{
    struct doctor *d = arg;
    for (const char *end; (end = memchr(buf_str(output), '\n', output->len));) {
        size_t length = (size_t)(end - buf_str(output)) + 1;
        autojson json_t *check = NULL;
        if (json_parse(buf_str(output), length, &check, NULL) >= 0 &&
            json_object_get(check, "status"))
            add_check(d, STEAL(check));
        else if (json_object_get(check, "verdicts"))
            add_summary(d, check);
        else /* from a wrapper script or sitecustomize */
            fwrite(buf_str(output), 1, length, stderr);
        buf_consume(output, length);
    }
}

/* Runs a Python module that prints one check per line. Without `module`, `args` is the command. */
static int run_python(struct doctor *d, const char *module, const char *const *args,
                      int64_t seconds, struct err *e)
{
    autobuf struct buf output = BUF_INIT(OUTPUT_MAX);
    struct child child = {.argv = args,
                          .output = &output,
                          .on_output = consume_lines,
                          .arg = d,
                          .timeout_s = seconds};
    size_t before = json_array_size(d->checks);
    int status = 0;
    struct python_module call = {.python = d->python, .name = module, .args = args};
    int rc = module ? python_module_run(&call, child, &status, e) : child_run(&child, &status, e);
    if (rc == 0 && (status || json_array_size(d->checks) == before))
        rc = err_set(e, ERR_UNAVAILABLE, "%s exited without completing the checks", d->python);
    return rc;
}

static void check_files(struct doctor *d)
{
    static const char *const names[] = {"reitosd", "reitos-shim", "reitos-gpu-helper", GATE_LIBRARY,
                                        "python/reitos/zygote.py"};
    autobuf struct buf missing = BUF_INIT(OUTPUT_MAX);
    for (size_t i = 0; i < COUNTOF(names); i++) {
        autofree char *found = NULL;
        if (installed_find(names[i], &found, NULL) < 0)
            buf_add(&missing, "%s%s", missing.len ? ", " : "", names[i]);
    }
    add_result(d, "installation", !missing.len,
               missing.len ? xasprintf("cannot find %s; reinstall REITOS", buf_str(&missing))
                           : xasprintf("REITOS " REITOS_VERSION " in %s", installed_folder()));
}

/* A folder that does not exist yet needs a writable ancestor. */
static void check_data_folder(struct doctor *d)
{
    const char *data = d->cli->conf.data;
    autofree char *folder = data_folder_existing_ancestor(data);
    struct err e = {0};
    if (data_check_writable(&d->cli->conf, &e) < 0)
        add_result(d, "data", false,
                   xasprintf("%s; fix that, or select another folder with --data", e.msg));
    else if (fs_network_type(folder))
        add_result(d, "data", false,
                   xasprintf("%s is on a network file system (%s); set data to a local folder in "
                             "~/.config/reitos/reitos.ini",
                             data, fs_network_type(folder)));
    else
        add_result(
            d, "data", true,
            xasprintf("%s %s", data, strcmp(folder, data) != 0 ? "can be created" : "is writable"));
}

/* Returns whether the interpreter runs at all. Works with any version, and without our package. */
static bool check_python(struct doctor *d)
{
    static const char program[] =
        "import sys; sys.path[:] = filter(None, sys.path)\n"
        "import importlib.util, json\n"
        "status, text = 'ok', 'Python %s (%s)' % (sys.version.split()[0], sys.executable)\n"
        "if not importlib.util.find_spec('ipykernel'):\n"
        "    status, text = 'failed', text + ' has no ipykernel; install it with pip'\n"
        "print(json.dumps(dict(name='python', status=status, message=text, details={})))";
    struct err e = {0};
    int r = run_python(d, NULL, (const char *[]){d->python, "-c", program, NULL}, d->timeout_s, &e);
    if (r < 0)
        add_result(d, "python", false, xasprintf("%s; select an interpreter with --python", e.msg));
    return r >= 0;
}

static void check_jupyter(struct doctor *d)
{
    autofree char *timeout = xasprintf("%lld", (long long)d->timeout_s);
    const char *args[] = {timeout, NULL};
    struct err e = {0};
    if (run_python(d, "reitos.doctor.installation", args, d->timeout_s * RECOVERY_STEPS, &e) < 0)
        add_result(d, "recovery", false, xstrdup(e.msg));
}

static void list_patches(struct doctor *d)
{
    const char *args[] = {NULL};
    struct err e = {0};
    if (run_python(d, "reitos.doctor.patch_list", args, d->timeout_s, &e) < 0)
        add_result(d, "patches", false, xstrdup(e.msg));
}

static void check_gpu(struct doctor *d)
{
    enum { FIXED_ARGS = 3 };
    autofree char *timeout = xasprintf("%lld", (long long)d->timeout_s);
    autofree char *mib = xasprintf("%lld", (long long)d->mib);
    const char *args[FIXED_ARGS + CLI_VALUES_MAX + 1] = {d->gate ? d->gate : "", timeout, mib};
    for (int i = 0; i < CLI_VALUES_MAX; i++)
        args[FIXED_ARGS + i] = cli_nth(d->cli, "check", i);
    struct err e = {0};
    if (run_python(d, "reitos.doctor.gpu", args, d->timeout_s * GPU_CALLS_MAX, &e) < 0)
        add_result(d, "gpu", false, xstrdup(e.msg));
}

static int write_report(const char *path, const json_t *report, struct err *e)
{
    autofree char *json = json_text(report);
    autofree char *text = xasprintf("%s\n", json);
    int rc = fs_write_path(path, text, strlen(text), 0644, e);
    if (rc == 0)
        fprintf(stderr, "Wrote %s. Please submit it with the issue template \"GPU report\".\n",
                path);
    return rc;
}

static int finish(const struct doctor *d, struct err *e)
{
    const struct cli *c = d->cli;
    autojson json_t *report = json_pack("{s:b,s:s,s:O}", "ok", !d->failed, "version",
                                        REITOS_VERSION, "checks", d->checks);
    struct err optional = {0};
    json_object_update(report, d->summary);
    if (c->json)
        cli_print_json(report);
    if (tests_gpu(c))
        json_object_set(report, "checks", d->public_checks);
    if (cli_given(c, "report")) {
        if (write_report(cli_value(c, "report"), report, e) < 0)
            return e->code;
    } else if (cli_given(c, "gpu") && !c->json && write_report(GPU_REPORT, report, &optional) < 0) {
        fprintf(stderr, "No report was written: %s. Select a file with --report.\n", optional.msg);
    }
    if (cli_given(c, "gpu") && !c->json && !d->failed)
        puts("\nTo turn GPU sharing on, add this to ~/.config/reitos/reitos.ini, below [reitos]: "
             "lend-gpus = on");
    return d->failed;
}

static int run_doctor(struct cli *c, struct err *e)
{
    autojson json_t *checks = json_array();
    autojson json_t *public_checks = json_array();
    autojson json_t *summary = json_object();
    struct doctor d = {
        .cli = c, .checks = checks, .public_checks = public_checks, .summary = summary};
    terminal_gate_leave(); /* the checks need every GPU, and the driver itself */
    if (cli_number(c, "timeout", 120, &d.timeout_s, e) < 0 ||
        cli_number(c, "size", 256, &d.mib, e) < 0)
        return e->code;
    if (d.timeout_s < 1 || d.timeout_s > TIMEOUT_MAX_S)
        return err_set(e, ERR_INVALID, "--timeout must be from 1 to %d seconds", TIMEOUT_MAX_S);
    if (d.mib < 1 || d.mib > 1 << 20)
        return err_set(e, ERR_INVALID, "--size must be from 1 to %d MiB", 1 << 20);
    for (int i = 0; cli_nth(c, "check", i); i++)
        if (!conf_word(gpu_checks, cli_nth(c, "check", i)))
            return err_set(e, ERR_INVALID, "--check must be one of %s", gpu_checks);
    struct paths paths;
    paths_find(&paths, &c->conf);
    autofree char *python = xstrdup(cli_given(c, "python") ? cli_value(c, "python") : paths.python);
    autofree char *gate = NULL;
    IGNORE_RESULT(installed_find(GATE_LIBRARY, &gate, NULL)); /* check_files() reports it */
    d.python = python;
    d.gate = gate;
    paths_free(&paths);
    if (cli_given(c, "patches")) {
        list_patches(&d);
        return finish(&d, e);
    }
    check_files(&d);
    check_data_folder(&d);
    if (check_python(&d) && tests_gpu(c))
        check_gpu(&d);
    else if (!d.failed)
        check_jupyter(&d);
    return finish(&d, e);
}

static const struct cli_option options[] = {
    {"gpu", 0, NULL, "test saving and sharing on the first visible GPU"},
    {"check", 0, "NAME", "run only this GPU check, such as training (repeatable; implies --gpu)"},
    {"patches", 0, NULL, "only list what REITOS changes in Python and libraries, and why"},
    {"python", 0, "FILE", "interpreter to test (default: that of the default kernel)"},
    {"report", 0, "FILE", "write the results as JSON (default with --gpu: " GPU_REPORT ")"},
    {"size", 0, "MIB", "device memory to save and to checkpoint (default: 256)"},
    {"timeout", 0, "SECONDS", "time limit for each step (default: 120)"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

const struct cli_command cli_doctor = {
    .name = "doctor",
    .operands = "",
    .summary = "check the installation and the GPU driver",
    .description =
        "Exits with status 1 if a check fails. No daemon is needed.\n"
        "The GPU checks do not wait in the queue. Select idle GPUs with CUDA_VISIBLE_DEVICES.",
    .examples = "reitos doctor\n"
                "reitos doctor --gpu --python ~/venv/bin/python -o json",
    .options = options,
    .run = run_doctor,
};
