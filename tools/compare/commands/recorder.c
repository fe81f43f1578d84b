#include "compare/commands/recorder.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/formats/number.h"
#include "base/sys.h"
#include "cli/runner/exchange.h"
#include "cli/runner/nbprep.h"
#include "cli/runner/run_io.h"

#define RECORD_FORMAT 1
#define SEED_MAX UINT32_MAX /* the limit of NumPy and of PYTHONHASHSEED */

struct recorder {
    json_t *job;      /* the first request to the kernel */
    json_t *fields;   /* the record; part of the notebook only with --record */
    json_t *cell;     /* the entry of the cell whose step is running, or NULL */
    json_t *warnings; /* those that apply if the run ends now */
    char *launcher;
    struct exchange exchange;
};

bool recorder_is_requested(const struct cli *c)
{
    for (int i = 0; i < c->nvalues; i++)
        if (conf_word("record|seed|deterministic|metric|replay-order|order-seed",
                      c->values[i].option->name))
            return true;
    return false;
}

static json_t *own_metadata(const json_t *notebook)
{
    return json_object_get(json_object_get(notebook, "metadata"), "reitos");
}

void recorder_clear(json_t *notebook)
{
    json_object_del(own_metadata(notebook), "record");
}

int recorder_find(const json_t *notebook, const char *path, const json_t **ret, struct err *e)
{
    const json_t *record = json_object_get(own_metadata(notebook), "record");
    if (json_get_int(record, "format", 0) > RECORD_FORMAT)
        return err_set(e, ERR_INVALID, "%s was recorded by a newer release; upgrade REITOS", path);
    if (!json_is_array(json_object_get(record, "cells")))
        return err_set(e, ERR_INVALID,
                       "%s is not a recorded run; use the output notebook of reitos run --record",
                       path);
    *ret = record;
    return 0;
}

static int check_options(const struct cli *c, const char *out, struct err *e)
{
    bool records = cli_given(c, "record"), replays = cli_given(c, "replay-order");
    if (cli_given(c, "resume") && (records || replays || cli_given(c, "order-seed")))
        return err_set(e, ERR_INVALID,
                       "--resume cannot be combined with --record, --replay-order or --order-seed");
    if (replays && cli_given(c, "order-seed"))
        return err_set(e, ERR_INVALID, "--replay-order cannot be combined with --order-seed");
    if (!records && cli_given(c, "metric"))
        return err_set(e, ERR_INVALID, "--metric requires --record");
    if (records && !out)
        return err_set(e, ERR_INVALID, "--record requires an output file; use -o FILE");
    return 0;
}

static int add_seed(json_t *fields, const char *key, const char *option, const char *text,
                    struct err *e)
{
    int64_t seed = 0;
    if (text && number_decimal(text, strlen(text), 1, SEED_MAX, &seed) < 0)
        return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not an integer from 0 to %u", option,
                       text, SEED_MAX);
    json_object_set_new(fields, key, text ? json_integer(seed) : json_null());
    return 0;
}

static int add_seeds(json_t *fields, const struct cli *c, struct err *e)
{
    const char *seed = cli_value(c, "seed");
    if (!seed && cli_given(c, "deterministic"))
        seed = "0";
    int rc = add_seed(fields, "seed", "seed", seed, e);
    return rc < 0 ? rc
                  : add_seed(fields, "order_seed", "order-seed", cli_value(c, "order-seed"), e);
}

static int add_metric_names(json_t *job, const struct cli *c, struct err *e)
{
    json_t *names = json_array();
    const char *name;
    json_object_set_new(job, "metrics", names);
    for (int i = 0; (name = cli_nth(c, "metric", i)); i++)
        if (!*name || name[nbprep_identifier_length(name)] ||
            json_array_append_new(names, json_string(name)) < 0)
            return err_set(e, ERR_INVALID, "--metric: \"%.60s\" is not a variable name", name);
    return 0;
}

/* The order file lies beside the notebook that names it. */
static int add_replay(json_t *job, const char *path, struct err *e)
{
    autojson json_t *notebook = NULL;
    const json_t *record = NULL;
    int rc = run_io_read_notebook(path, &notebook, e);
    if (rc < 0 || (rc = recorder_find(notebook, path, &record, e)) < 0)
        return rc;
    const char *name = json_get_str(record, "order_file", NULL), *slash = strrchr(path, '/');
    if (!name || strchr(name, '/'))
        return err_set(e, ERR_INVALID,
                       "%s has no data order: the run did not iterate over a map-style DataLoader",
                       path);
    autofree char *file = xasprintf("%.*s%s", slash ? (int)(slash - path) + 1 : 0, path, name);
    autofree char *resolved = realpath(file, NULL);
    if (json_object_set_new(
            job, "replay",
            json_pack("{s:s,s:s}", "path", resolved, "run", json_get_str(record, "id", ""))) < 0)
        return err_set(e, ERR_INVALID, "cannot find %s, which holds the data order of %s", file,
                       path);
    return 0;
}

static int make_job(struct recorder *r, const struct cli *c, const char *out, struct err *e)
{
    int rc = add_seeds(r->fields, c, e);
    if (rc < 0)
        return rc;
    const char *devices = sys.env("CUDA_VISIBLE_DEVICES");
    r->job = json_copy(r->fields);
    json_set_bool(r->job, "hide_gpus", devices && !*devices);
    if (cli_given(c, "record") && json_set_str(r->job, "output", out) < 0)
        return err_set(e, ERR_INVALID, "the output path must be valid UTF-8");
    rc = add_metric_names(r->job, c, e);
    if (rc >= 0 && cli_given(c, "replay-order"))
        rc = add_replay(r->job, cli_value(c, "replay-order"), e);
    return rc;
}

int recorder_open(const struct cli *c, json_t *notebook, const char *out, struct recorder **ret,
                  struct err *e)
{
    char id[SYS_UUID_MAX], now[SYS_TIME_MAX];
    struct recorder *r = xcalloc(1, sizeof *r);
    r->fields = json_pack("{s:i,s:s,s:s,s:b,s:b,s:[]}", "format", RECORD_FORMAT, "id", sys_uuid(id),
                          "started", sys_time_iso(sys.wall_us(), now), "deterministic",
                          cli_given(c, "deterministic"), "complete", 0, "cells");
    int rc = check_options(c, out, e);
    if (rc < 0 || (rc = make_job(r, c, out, e)) < 0 || (rc = exchange_open(&r->exchange, e)) < 0 ||
        (rc = installed_find("python/reitos/loader.py", &r->launcher, e)) < 0) {
        recorder_free(r);
        return rc;
    }
    if (cli_given(c, "record"))
        json_object_set_new(json_object_get(notebook, "metadata"), "reitos",
                            json_pack("{s:O}", "record", r->fields));
    *ret = r;
    return 0;
}

void recorder_free(struct recorder *r)
{
    if (!r)
        return;
    exchange_close(&r->exchange);
    json_decref(r->job);
    json_decref(r->fields);
    json_decref(r->cell);
    json_decref(r->warnings);
    free(r->launcher);
    free(r);
}

int64_t recorder_seed(const struct recorder *r)
{
    return json_get_int(r->fields, "seed", -1);
}

void recorder_prepare_kernel(const struct recorder *r, json_t *env)
{
    static const char *const thread_counts[] = {"OMP_NUM_THREADS", "MKL_NUM_THREADS",
                                                "OPENBLAS_NUM_THREADS", "NUMEXPR_NUM_THREADS"};
    int64_t seed = recorder_seed(r);
    autojson json_t *defaults = json_object();
    json_set_str(env, "REITOS_LAUNCHER", r->launcher);
    json_t *varied = json_object_get(env, "REITOS_REPRO_HASH_SEED"); /* from `reitos repro` */
    if (varied)
        json_object_set(env, "PYTHONHASHSEED", varied);
    else if (seed >= 0)
        json_object_set_new(env, "PYTHONHASHSEED", json_sprintf("%lld", (long long)seed));
    if (json_get_bool(r->fields, "deterministic", 0)) {
        /* Any fixed count gives a fixed order of summation, so the user's choice stands. */
        const char *threads = json_get_str(env, "OMP_NUM_THREADS", "1");
        for (size_t i = 0; i < COUNTOF(thread_counts); i++)
            json_set_str(defaults, thread_counts[i], threads);
        json_set_str(defaults, "CUBLAS_WORKSPACE_CONFIG", ":4096:8");
    }
    json_object_update_missing(env, defaults);
}

int recorder_begin_step(struct recorder *r, const json_t *executed, bool failed, char **ret_code,
                        struct err *e)
{
    assert(!r->cell);
    if (!executed) {
        *ret_code = xasprintf("__import__('runpy').run_path(__import__('os').environ"
                              "['REITOS_LAUNCHER'])['load_package']()\n"
                              "__import__('reitos.repro.session').repro.session.start('%s')",
                              r->exchange.path);
        return exchange_write(&r->exchange, r->job, e);
    }
    r->cell = json_pack("{s:s,s:s}", "id", json_get_str(executed, "id", ""), "status",
                        failed ? "error" : "ok");
    *ret_code = xasprintf("__import__('reitos.repro.session').repro.session.finish_cell('%s')",
                          r->exchange.path);
    return 0;
}

int recorder_end_step(struct recorder *r, struct err *e)
{
    autojson json_t *reply = NULL, *cell = STEAL(r->cell);
    int rc = exchange_read(&r->exchange, &reply, e);
    if (rc < 0)
        return rc;
    json_object_update(r->fields, json_object_get(reply, "run"));
    json_decref(r->warnings);
    r->warnings = json_incref(json_object_get(reply, "warnings"));
    if (cell) {
        json_object_update(cell, json_object_get(reply, "cell"));
        json_array_append(json_object_get(r->fields, "cells"), cell);
    }
    return 0;
}

void recorder_finish(struct recorder *r, bool complete)
{
    char now[SYS_TIME_MAX];
    json_set_bool(r->fields, "complete", complete);
    json_set_str(r->fields, "finished", sys_time_iso(sys.wall_us(), now));
    for (size_t i = 0; complete && i < json_array_size(r->warnings); i++)
        fprintf(stderr, "Warning: %s\n", json_string_value(json_array_get(r->warnings, i)));
}
