#include "compare/commands/recorded_run.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "compare/commands/recorder.h"

static void prepare_kernel(void *recorder, json_t *env)
{
    recorder_prepare_kernel(recorder, env);
}

static int begin_step(void *recorder, const struct run_progress *p, char **ret_code, struct err *e)
{
    return recorder_begin_step(recorder, p->cell, p->has_failed, ret_code, e);
}

static int end_step(void *recorder, const struct run_progress *p, struct err *e)
{
    if (p->has_failed)
        return ERR_KERNEL; /* the runner has printed the kernel's error */
    return recorder_end_step(recorder, e);
}

static void finish(void *recorder, bool is_successful)
{
    recorder_finish(recorder, is_successful);
}

int run_recorded(struct run *r, const struct cli *c, struct err *e)
{
    static const struct run_steps_ops ops = {
        .prepare_kernel = prepare_kernel, .begin = begin_step, .end = end_step, .finish = finish};
    autofree char *out = NULL;
    struct recorder *recorder = NULL;
    int rc = run_resolve_output(r, &out, e);
    if (rc >= 0)
        rc = recorder_open(c, run_files(r).notebook, out, &recorder, e);
    if (rc >= 0)
        rc = run_notebook(r, c, (struct run_steps){&ops, recorder}, e);
    recorder_free(recorder);
    return rc;
}

int run_command(const struct cli *c, int (*execute)(struct run *, const struct cli *, struct err *),
                struct err *e)
{
    struct run *r;
    int rc = run_open(c, &r, e);
    if (rc < 0)
        return rc;
    struct run_files files = run_files(r);
    recorder_clear(files.notebook);
    rc = cli_given(c, "prepare-only") ? run_write_prepared(r, e) : execute(r, c, e);
    if (run_must_start_again(r)) {
        recorder_clear(files.notebook);
        rc = execute(r, c, e);
    }
    if (rc >= 0 && !cli_given(c, "plan"))
        fprintf(stderr, "%s: %s\n", rc == 0 ? "Done" : "Stopped",
                strcmp(files.out, "-") != 0 ? files.out : "standard output");
    run_free(r);
    return rc;
}
