#include "repeat/commands/repeat.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/crypto.h"
#include "base/files/cache_space.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "base/sys.h"
#include "cli/core/python_module.h"
#include "cli/runner/exchange.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/nbresume.h"
#include "cli/runner/progress.h"
#include "shimc/kspec.h"
#include "wire/nb.h"

struct repeat {
    json_t *notebook;
    json_t *cells; /* the notebook's cells that a run executes */
    json_t *job;   /* the first request to the planner and to each kernel */
    char *launcher, *library;
    struct exchange exchange;
    struct progress progress;
    size_t reused;
    int kernels, restart, log_output;
};

char *repeat_cache_dir(const char *data, const char *notebook)
{
    char digest[SHA256_HEX];
    sha256_hex(notebook, strlen(notebook), digest);
    return xasprintf("%s/repeat/%s", data, digest);
}

static json_t *ensure_object(json_t *parent, const char *key)
{
    if (!json_object_get(parent, key))
        json_object_set_new(parent, key, json_object());
    return json_object_get(parent, key);
}

static void mark_reused(json_t *cell, int reused)
{
    json_set_bool(ensure_object(ensure_object(cell, "metadata"), "reitos"), "reused", reused);
}

/* Fills r->cells and returns their descriptions. */
static json_t *collect_cells(struct repeat *r)
{
    json_t *descriptions = json_array();
    json_foreach_item(cell, json_object_get(r->notebook, "cells")) {
        autofree char *source = NULL;
        if (!nbresume_cell(cell, &source))
            continue;
        const json_t *ours = json_object_get(json_object_get(cell, "metadata"), "reitos");
        json_array_append(r->cells, cell);
        json_array_append_new(descriptions,
                              json_pack("{s:s,s:s,s:s,s:b,s:b}", "source", source, "id",
                                        json_get_str(cell, "id", ""), "need",
                                        json_get_str(ours, "need", ""), "volatile",
                                        nbprep_tagged(cell, "volatile"), "not_volatile",
                                        nbprep_tagged(cell, "not-volatile")));
    }
    return descriptions;
}

static int open_files(struct repeat *r, const struct cli *c, struct err *e)
{
    int rc = exchange_open(&r->exchange, e);
    if (rc >= 0)
        rc = installed_find("python/reitos/repeat/launch.py", &r->launcher, e);
    if (rc < 0 || (rc = installed_find("libreitos-audit.so", &r->library, e)) < 0)
        return rc;
    if (strpbrk(r->library, " :"))
        return err_set(e, ERR_UNSUPPORTED,
                       "cannot preload %s; install REITOS in a path without spaces or colons",
                       r->library);
    return fs_mkdirs(c->conf.data, 0700, e);
}

int repeat_open(const struct cli *c, json_t *notebook, const char *in, const char *out,
                const char *folder, struct repeat **ret, struct err *e)
{
    struct repeat *r = xcalloc(1, sizeof *r);
    int rc = open_files(r, c, e);
    autofree char *data = realpath(c->conf.data, NULL);
    autofree char *cache = repeat_cache_dir(data ? data : c->conf.data, in);
    repeat_mark_executed(notebook);
    r->notebook = notebook;
    r->cells = json_array();
    r->job =
        json_pack("{s:o,s:s,s:s,s:s,s:s?,s:s?,s:b,s:b}", "cells", collect_cells(r), "cache", cache,
                  "folder", folder, "output", out, "devices", sys.env("CUDA_VISIBLE_DEVICES"),
                  "hash_seed", sys.env("PYTHONHASHSEED"), "force", cli_given(c, "force"),
                  "keep_changed_files", cli_given(c, "keep-changed-files"));
    if (rc >= 0 && !r->job)
        rc = err_set(e, ERR_INVALID, "the working, output and data paths must be valid UTF-8");
    if (rc < 0) {
        repeat_free(r);
        return rc;
    }
    struct cache_limits limits =
        cache_space_limits(c->conf.data, cache, space_setting(c->conf.space_budget));
    json_object_set_new(r->job, "space",
                        json_pack("{s:I,s:I,s:I}", "spare", (json_int_t)limits.spare, "budget",
                                  (json_int_t)limits.budget, "ceiling",
                                  (json_int_t)limits.ceiling));
    progress_init(&r->progress, json_array_size(r->cells));
    r->progress.hidden = cli_given(c, "no-progress-bar");
    r->log_output = cli_given(c, "log-output");
    *ret = r;
    return 0;
}

void repeat_set_seed(struct repeat *r, int64_t seed, bool deterministic)
{
    json_object_set_new(
        r->job, "seeding",
        json_pack("{s:I,s:b}", "seed", (json_int_t)seed, "deterministic", deterministic));
}

void repeat_mark_executed(json_t *notebook)
{
    json_foreach_item(cell, json_object_get(notebook, "cells")) {
        if (!strcmp(json_get_str(cell, "cell_type", ""), "code"))
            mark_reused(cell, 0);
    }
}

void repeat_free(struct repeat *r)
{
    if (!r)
        return;
    exchange_close(&r->exchange);
    json_decref(r->cells);
    json_decref(r->job);
    free(r->launcher);
    free(r->library);
    free(r);
}

/* Adds the `widgets` of a cell's result or of a step's reply to the notebook. */
static void restore_widgets(struct repeat *r, const json_t *result)
{
    json_t *widgets = json_object_get(result, "widgets");
    if (json_object_size(widgets))
        json_object_update_recursive(
            ensure_object(json_object_get(r->notebook, "metadata"), "widgets"), widgets);
}

static void reuse_cell(struct repeat *r, size_t index, const json_t *result)
{
    json_t *cell = json_array_get(r->cells, index);
    json_t *outputs = json_object_get(result, "outputs");
    autojson json_t *count = json_integer((json_int_t)index + 1);
    autofree char *source = nb_source(cell);
    json_foreach_item(output, outputs) {
        if (json_object_get(output, "execution_count"))
            json_object_set(output, "execution_count", count);
        if (r->log_output)
            progress_output(output);
    }
    json_object_set(cell, "outputs", outputs);
    json_object_set(cell, "execution_count", count);
    restore_widgets(r, result);
    mark_reused(cell, 1);
    r->reused++;
    progress_reused(&r->progress, index + 1, source);
}

int repeat_end_step(struct repeat *r, size_t first, struct err *e)
{
    autojson json_t *reply = NULL;
    int rc = exchange_read(&r->exchange, &reply, e);
    if (rc < 0)
        return rc;
    json_t *reused = json_object_get(reply, "reused"), *item;
    size_t i;
    if (!json_is_array(reused) || first + json_array_size(reused) > json_array_size(r->cells))
        return err_set(e, ERR_PARSE, "the kernel sent an invalid list of reused cells");
    json_array_foreach(json_object_get(reply, "notes"), i, item)
    {
        if (json_is_string(item))
            progress_note(&r->progress, json_string_value(item));
    }
    restore_widgets(r, reply);
    json_array_foreach(reused, i, item)
    {
        reuse_cell(r, first + i, item);
    }
    item = json_object_get(reply, "language_info");
    if (json_is_object(item))
        json_object_set(json_object_get(r->notebook, "metadata"), "language_info", item);
    r->restart = json_get_bool(reply, "restart", 0);
    if (r->restart)
        json_object_set(r->job, "irreversible", json_object_get(reply, "irreversible"));
    if (json_get_bool(reply, "give_up", 0))
        return err_set(e, ERR_KERNEL, "Run the command again; it will not need to restart there.");
    return (int)json_array_size(reused);
}

static int run_module(const struct python_module *module, json_t *env, struct err *e)
{
    autofree char **entries = xcalloc(json_object_size(env) + 1, sizeof *entries);
    const char *name;
    json_t *value;
    size_t count = 0;
    int status = 0;
    json_object_foreach(env, name, value)
    {
        if (json_is_string(value))
            entries[count++] = xasprintf("%s=%s", name, json_string_value(value));
    }
    /* Hashing takes as long as the inputs require, and Ctrl-C stops both processes. */
    struct child child = {.envp = entries, .timeout_s = CHILD_NO_DEADLINE};
    int rc = python_module_run(module, child, &status, e);
    while (count)
        free(entries[--count]);
    if (rc < 0)
        return rc;
    return status ? err_set(e, ERR_KERNEL, "cannot use the cache; see the error above") : 0;
}

/* Returns 1, or 0 if the kernelspec starts a wrapper whose interpreter is not known. */
static int run_planner(struct repeat *r, const struct cli *c, const struct kern_conf *kernel,
                       char *action, struct err *e)
{
    autojson json_t *start = NULL;
    int rc = kern_make_request(c, kernel, &start, e);
    if (rc < 0)
        return rc;
    const char *python = json_string_value(json_array_get(json_object_get(start, "argv"), 0));
    if (!python || !kspec_is_python(python))
        return 0;
    struct python_module module = {.python = python,
                                   .name = "reitos.repeat.launch",
                                   .args = (const char *[]){action, r->exchange.path, NULL}};
    if ((rc = exchange_write(&r->exchange, r->job, e)) < 0 ||
        (rc = run_module(&module, json_object_get(start, "env"), e)) < 0)
        return rc;
    return 1;
}

int repeat_print_plan(struct repeat *r, const struct cli *c, const struct kern_conf *kernel,
                      struct err *e)
{
    static const struct cli_column columns[] = {
        {"cell", "CELL", 1},     {"action", "ACTION", 0}, {"time", "TIME", 1},
        {"source", "SOURCE", 0}, {"reason", "REASON", 0},
    };
    autojson json_t *reply = NULL;
    int rc = run_planner(r, c, kernel, "plan", e);
    if (rc == 0)
        return err_set(e, ERR_UNSUPPORTED, "--plan needs a kernelspec that starts Python directly");
    if (rc < 0 || (rc = exchange_read(&r->exchange, &reply, e)) < 0)
        return rc;
    if (cli_given(c, "json")) {
        cli_print_json(json_object_get(reply, "rows"));
    } else {
        cli_print_rows(c, json_object_get(reply, "rows"), columns, COUNTOF(columns));
        puts(json_get_str(reply, "summary", ""));
    }
    return 0;
}

int repeat_reuse_all(struct repeat *r, const struct cli *c, const struct kern_conf *kernel,
                     struct err *e)
{
    if (access(json_get_str(r->job, "cache", ""), F_OK) < 0)
        return 0;
    int rc = run_planner(r, c, kernel, "reuse", e);
    if (rc > 0)
        rc = repeat_end_step(r, 0, e);
    return rc < 0 ? rc : rc > 0;
}

void repeat_pin_hash_seed(const struct repeat *r, json_t *env)
{
    const char *given = json_get_str(env, "PYTHONHASHSEED", "");
    if (*given && strcmp(given, "random") != 0)
        return;
    autofree char *path = xasprintf("%s/hashseed", json_get_str(r->job, "cache", ""));
    autobuf struct buf text = BUF_INIT(16);
    int64_t seed;
    if (fs_read_path(path, text.max, &text, NULL) == 0 && text.len &&
        number_decimal(text.data, text.len, 1, UINT32_MAX, &seed) >= 0)
        json_object_set_new(env, "PYTHONHASHSEED", json_sprintf("%lld", (long long)seed));
    else /* the shim supplies the data folder's, and the kernel stores that in the cache */
        json_object_del(env, "PYTHONHASHSEED");
}

void repeat_prepare_kernel(struct repeat *r, json_t *env)
{
    repeat_pin_hash_seed(r, env);
    const char *others = sys.env("LD_PRELOAD");
    json_object_set_new(
        env, "LD_PRELOAD",
        json_sprintf("%s%s%s", r->library, others ? ":" : "", others ? others : ""));
    json_set_str(env, "REITOS_REPEAT_LAUNCHER", r->launcher);
    json_set_int(r->job, "restarts", r->kernels++);
    json_foreach_item(cell, r->cells)
        mark_reused(cell, 0);
    r->reused = 0;
    r->restart = 0;
}

int repeat_begin_step(struct repeat *r, const struct repeat_step *step, char **ret_code,
                      struct err *e)
{
    if (!step->outputs) {
        json_object_set(r->job, "language_info",
                        json_object_get(json_object_get(r->notebook, "metadata"), "language_info"));
        *ret_code = xasprintf("__import__('runpy').run_path(__import__('os').environ"
                              "['REITOS_REPEAT_LAUNCHER'])['start_session']('%s')",
                              r->exchange.path);
        return exchange_write(&r->exchange, r->job, e);
    }
    autojson json_t *request = json_pack("{s:O,s:O?,s:O?,s:b,s:b}", "outputs", step->outputs,
                                         "marked_outputs", step->marked, "widgets", step->widgets,
                                         "failed", step->failed, "stop", step->stop);
    *ret_code = xasprintf("__import__('reitos.repeat.launch').repeat.launch.continue_session('%s')",
                          r->exchange.path);
    return exchange_write(&r->exchange, request, e);
}

int repeat_needs_restart(const struct repeat *r)
{
    return r->restart;
}

void repeat_print_summary(const struct repeat *r)
{
    fprintf(stderr, "Reused %zu of %zu cells.\n", r->reused, json_array_size(r->cells));
}
