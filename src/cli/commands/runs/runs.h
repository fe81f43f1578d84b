/* The parts of `reitos runs`. Blocking; one thread. JSON results are new references. */
#ifndef REITOS_CLI_RUNS_H
#define REITOS_CLI_RUNS_H

#include "cli/core/cli.h"
#include "runs/run_table.h"

#define RUNS_ROUTE "reitos/api/runs"

/* ---- source.c ---- */

/* The runs of the data folder and its mirror. In a cluster, only the daemon can read them. */
struct runs_source {
    const struct cli *cli;
    bool is_remote; /* then `table` is empty */
    uv_loop_t loop;
    struct meta *meta; /* NULL if nothing was ever saved */
    struct store *store;
    json_t *mirror, *kernels, *devices;
    struct run_catalog catalog;
    struct run_table table;
};

/* Close the source even after a failure. */
int runs_source_open(const struct cli *c, struct runs_source *ret, struct err *e) WARN_UNUSED;
void runs_source_close(struct runs_source *s);
#define autoruns __attribute__((cleanup(runs_source_close)))
int runs_source_list(struct runs_source *s, bool with_sizes, json_t **ret,
                     struct err *e) WARN_UNUSED;

/* ---- names.c ---- */

/* Sets *ret to the row of the run with this name, path or start of an ID. If several fit, it is the
 * only unfinished one, unless `is_strict`. ERR_NOT_FOUND; ERR_INVALID lists the candidates. */
int runs_choose(struct runs_source *s, const char *name, bool is_strict, json_t **ret,
                struct err *e) WARN_UNUSED;
/* The same with a source of its own, and with the run's savepoints and command. */
int runs_find(const struct cli *c, const char *name, json_t **ret, struct err *e) WARN_UNUSED;
/* The same as runs_find(), but strict: no other run may fit. */
int runs_find_only(const struct cli *c, const char *name, json_t **ret, struct err *e) WARN_UNUSED;

/* ---- text.c ---- */

void runs_print_list(const json_t *list);
void runs_warn_of_mirror(const json_t *list); /* if it has a problem */
/* Says how to get the files of a run that has finished elsewhere. Prints nothing for others. */
void runs_print_files_hint(const json_t *run);
void runs_print_details(const json_t *run);
void runs_print_json(const json_t *value);
/* Prints one line, in which users' text cannot steer the terminal. */
void runs_print_line(FILE *stream, const char *format, ...) PRINTF_LIKE(2, 3);

/* ---- the actions; operands[1] names the run ---- */

int runs_continue(struct cli *c, struct err *e) WARN_UNUSED;
int runs_export(struct cli *c, struct err *e) WARN_UNUSED;
int runs_pause(struct cli *c, struct err *e) WARN_UNUSED;
int runs_delete(struct cli *c, struct err *e) WARN_UNUSED;

json_t *runs_format_duration(long long seconds); /* as in "5m"; a new reference */

/* health_text.c. Both print nothing for a run without trouble. */
void runs_print_health(const json_t *run);
void runs_print_attempts(const json_t *run);

#endif
