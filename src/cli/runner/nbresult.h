/* The requests with which a mirrored run of a notebook sends its result, or gets the one that
 * another machine has sent. python/reitos/script/results/of_notebook.py does the work. A kernel of
 * an earlier release fails them, which the run reports and survives. No I/O. */
#ifndef REITOS_CLI_NBRESULT_H
#define REITOS_CLI_NBRESULT_H

#include <stdbool.h>

/* `out` is the absolute path of the output notebook, which must be written before the code runs.
 * The caller frees the code. `is_lost`: this machine had no output, and has nothing to resume. */
char *nbresult_begin_code(const char *out, bool allows_errors, bool is_lost);
char *nbresult_finish_code(const char *out);

/* Takes the name of the exception that the first request raised. Returns the exit code of a run
 * that must now end and leave its output notebook alone, or -1. */
int nbresult_exit_code(const char *exception);

#endif
