/* Runs the code cells of a notebook, one after the other, in a kernel.
 *
 * A state machine on the loop: it is fed with the kernel's messages and sends requests. The output
 * file is replaced atomically when autosave.h says so and at the end, so a kill at any moment
 * leaves a valid notebook. A stream is written only at the end. Cells after a failure are
 * unchanged.
 */
#ifndef REITOS_CLI_NBRUN_H
#define REITOS_CLI_NBRUN_H

#include <stdbool.h>
#include <uv.h>

#include "base/formats/json.h"
#include "cli/runner/run_steps.h"
#include "wire/jmsg.h"

#define NBRUN_STARTS_OVER "No previous run to resume; starting from the first cell."

struct nbrun_conf {
    json_t *notebook;  /* checked and upgraded; borrowed, changed in place */
    const char *out;   /* path of the output file */
    int64_t timeout_s; /* of one cell; 0: none */
    int allow_errors;
    int log_output, hide_progress;
    int keep;    /* the kernel's state is kept; the notebook tells how many cells are done */
    size_t skip; /* cells that are done, with what they have said in the notebook */
    json_t *partial_outputs;  /* borrowed; of the next cell, if it continues at an autosave */
    const char *restore;      /* code that takes a fresh kernel to where they left it; NULL: none */
    const char *mirrored_out; /* `out` as an absolute path, if the run has a result (nbresult.h) */
    bool is_output_lost;      /* with its machine, so the mirror may have that result */
    bool is_dry_run;          /* only `restore` runs, and prints a plan; nothing is written */
    struct run_steps steps;
    void (*send)(void *arg, struct jmsg *m);
    void (*interrupt)(void *arg);
    bool (*has_progressed)(void *arg); /* as kern_has_progressed() */
    /* Once: 0 when all cells ran, else the exit code. `now`: a cell still runs, kill the kernel. */
    void (*done)(void *arg, int code, int now);
    void *arg;
};

/* Clears the outputs of cells tagged skip-execution, as nbrun_new() does. */
void nbrun_clear_skipped(json_t *notebook);
/* A cell can show an error and still succeed, as under %%capture. Prints the errors of cells that
 * are not tagged raises-exception, and returns the exit code: 1 if there are any. */
int nbrun_report_shown_errors(const json_t *notebook);

struct nbrun;
struct nbrun *nbrun_new(uv_loop_t *loop, const struct nbrun_conf *conf);
struct nbrun *nbrun_free(struct nbrun *r); /* NULL-safe, returns NULL */
int nbrun_save(struct nbrun *r, struct err *e) WARN_UNUSED;
void nbrun_start(struct nbrun *r); /* the kernel is there: asks for its information, then runs */
void nbrun_message(struct nbrun *r, struct jmsg *m);
/* Stops the running cell and ends with `code`: the first time by an interrupt that leaves the cell
 * time to end, the second time at once. */
void nbrun_stop(struct nbrun *r, int code);
/* Instead of the first nbrun_stop(), when the caller stops the kernel so that the running cell
 * takes a savepoint. No further cell starts; call nbrun_stop() once the kernel has stopped. Returns
 * false, and does nothing, if no cell is running or the run is already ending. */
bool nbrun_suspend(struct nbrun *r, int code);
/* Whether the run has ended because its edited cell no longer has the place of its savepoint. */
bool nbrun_has_lost_place(const struct nbrun *r);
/* Whether it has ended because loading the first cell's savepoint has failed or crashed. */
bool nbrun_has_failed_to_load(const struct nbrun *r);
/* The kernel is lost. */
void nbrun_lost(struct nbrun *r, const struct err *why);

#endif
