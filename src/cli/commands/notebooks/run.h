/* A notebook from top to bottom, without a client: its input, kernel, saved state and signals.
 * Tools take part through cli/runner/run_steps.h. One thread; calls block. */
#ifndef REITOS_CLI_RUN_H
#define REITOS_CLI_RUN_H

#include "cli/core/cli.h"
#include "cli/runner/run_steps.h"

struct run;

/* Borrowed until run_free(). */
struct run_files {
    json_t *notebook;   /* changed in place */
    const char *in;     /* resolved, unless it is a stream */
    const char *out;    /* as it was given */
    const char *folder; /* the kernel's working directory */
};

/* Reads the notebook that the command line names, and injects its parameters. */
int run_open(const struct cli *c, struct run **ret, struct err *e) WARN_UNUSED;
void run_free(struct run *r);

struct run_files run_files(const struct run *r);
/* Sets *ret to the absolute path of the output, which the caller frees; to NULL for a stream. */
int run_resolve_output(const struct run *r, char **ret, struct err *e) WARN_UNUSED;
const char *run_choose_kernelspec(const struct run *r, const struct cli *c); /* borrowed */

/* Writes the notebook as it is. */
int run_write_prepared(const struct run *r, struct err *e) WARN_UNUSED;
/* Runs the cells in a new kernel and writes the output. Returns the exit code or an error. */
int run_notebook(struct run *r, const struct cli *c, struct run_steps steps,
                 struct err *e) WARN_UNUSED;
/* Whether that has failed because an edited cell no longer has the place of its savepoint, or
 * because that has not loaded. The next call then starts the cell again. */
bool run_must_start_again(const struct run *r);

#endif
