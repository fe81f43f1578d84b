#include "cli/runner/run_origin.h"

#include <fcntl.h>
#include <stdbool.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"

#define COMMAND_MAX 16384
#define RECORD_MAX 32752     /* REQUEST_OFFSET in autosave/saving/status/record_file.py */
#define DRILL "REITOS_DRILL" /* see python/reitos/script/drill/supervisor.py */
#define NOT_REPEATED "data|mirror|apply|as-saved|dry-run|json|from|fork|kept"

/* Returns false if the word is not UTF-8. */
static bool append_word(json_t *words, const char *word)
{
    return json_array_append_new(words, json_string(word)) == 0;
}

static bool append_option(json_t *words, const struct cli_argument *given)
{
    const struct cli_option *option = given->option;
    autofree char *name = xasprintf("--%s", option->name);
    if (!option->meta)
        return append_word(words, name);
    if (!conf_word("param|parameters-raw|parameters-yaml", option->name)) {
        autofree char *word = xasprintf("%s=%s", name, given->value);
        return append_word(words, word);
    }
    if (!append_word(words, name) || !append_word(words, given->value))
        return false;
    return !given->second || append_word(words, given->second);
}

static bool counts_several(const char *variable)
{
    const char *value = sys.env(variable);
    return value && strtol(value, NULL, 10) > 1;
}

const char *run_origin_find_launcher(void)
{
    if (counts_several("OMPI_COMM_WORLD_SIZE"))
        return "mpirun";
    if (counts_several("PMI_SIZE") && sys.env("MPI_LOCALNRANKS")) /* srun may set the first too */
        return "mpirun";
    return counts_several("SLURM_STEP_NUM_TASKS") && !sys.env("SLURM_PTY_PORT") ? "srun" : NULL;
}

/* Returns NULL if the command is too long or is not UTF-8. */
static json_t *describe_command(const struct cli *c, const char *form)
{
    autofree char *folder = getcwd(NULL, 0);
    autojson json_t *options = json_array(), *operands = json_array();
    for (int i = 0; i < c->nvalues; i++) {
        const struct cli_argument *given = &c->values[i];
        if (!conf_word(NOT_REPEATED, given->option->name) && !append_option(options, given))
            return NULL;
    }
    for (int i = 0; i < c->noperands; i++)
        if (!append_word(operands, c->operands[i]))
            return NULL;
    autojson json_t *command =
        json_pack("{s:s,s:s,s:O,s:O,s:s*}", "form", form, "folder", folder, "options", options,
                  "operands", operands, "launcher", run_origin_find_launcher());
    if (!command)
        return NULL;
    autofree char *text = json_text(command);
    return strlen(text) <= COMMAND_MAX ? STEAL(command) : NULL;
}

char *run_origin_describe(const struct cli *c, const char *form, const char *attempt)
{
    char id[SYS_UUID_MAX];
    struct utsname host = {0};
    sys_uuid(id);
    uname(&host);
    autojson json_t *origin =
        json_pack("{s:s,s:s,s:o*,s:o*,s:o*,s:o*}", "id", id, "form", form, "host",
                  json_string(host.nodename), "attempt", json_string(attempt), "command",
                  describe_command(c, form), "drill", json_string(sys.env(DRILL)));
    int64_t stall_s;
    if (sys.env(RUN_SUPERVISOR_VARIABLE))
        json_set_str(origin, "supervisor", sys.env(RUN_SUPERVISOR_VARIABLE));
    if (cli_given(c, "stall") && cli_number(c, "stall", 0, &stall_s, NULL) == 0)
        json_set_int(origin, "stall", stall_s);
    return json_text(origin);
}

void run_origin_export(const struct cli *c, const char *form, const char *attempt)
{
    autofree char *origin = run_origin_describe(c, form, attempt);
    sys_set_env(RUN_ORIGIN_VARIABLE, origin);
    unsetenv(DRILL); /* the program's environment is the same with and without a drill */
    unsetenv(RUN_SUPERVISOR_VARIABLE);
}

static const char *state_after(int code)
{
    if (code == 0)
        return "finished";
    if (code == RUN_EXIT_PAUSED)
        return "paused";
    return code > 128 ? "interrupted" : "failed";
}

void run_origin_record_end(const char *data, const char *lineage, const char *kernel, int code)
{
    autofree char *path = xasprintf("%s/run-status/%s", data, lineage);
    autofree char *old = xcalloc(RECORD_MAX + 1, 1);
    autojson json_t *record = NULL;
    autofd int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0 || pread(fd, old, RECORD_MAX, 0) < 0)
        return;
    if (json_parse(old, strlen(old), &record, NULL) < 0)
        return;
    if (strcmp(json_get_str(record, "kernel", ""), kernel) != 0)
        return;
    json_set_str(record, "state", state_after(code));
    json_set_int(record, "gpus", 0);
    if (code == 0) /* a cell's error was tolerated */
        json_object_del(record, "error");
    autofree char *text = json_text(record);
    if (strlen(text) < RECORD_MAX) /* the run's outcome does not depend on its status */
        IGNORE_RESULT(fs_write_all(fd, text, strlen(text) + 1, NULL));
}
