/* Chooses where `reitos run --resume` starts, when cells may have been edited since the last run.
 *
 * An unfinished cell is offered its latest savepoint even if it was edited; the kernel then takes
 * or refuses the edit. An edited earlier cell normally runs again, with all that follow. It is
 * instead a *correction* if it only defines functions and classes, the user accepts changed code,
 * and the unfinished cell has a savepoint. Its versions keep the old source, so the output notebook
 * lists the corrections for later runs (docs/internals/formats.md). A correction that never
 * reached its savepoint is dropped, and its cell runs again. No I/O. */
#ifndef REITOS_CLI_RESUME_PLAN_H
#define REITOS_CLI_RESUME_PLAN_H

#include <stdbool.h>
#include <stdint.h>

#include "base/formats/json.h"

struct resume_rules {
    bool allow_errors;
    bool accepts_changed_code;
    bool accepts_any_edit;    /* of an earlier cell, about which the kernel's plan then decides */
    bool is_as_saved;         /* the caller is to use resume_plan_drop_edits() */
    bool starts_edited_again; /* no edit reaches a savepoint */
    bool demands_savepoint;   /* the caller is to stop if it does not load */
    bool skips_savepoint;     /* it has not loaded */
};

struct resume_plan {
    size_t done;         /* cells that do not run again */
    uint64_t version;    /* that they left, or 0 */
    uint64_t autosave;   /* from which the next cell continues, or 0 */
    json_t *corrections; /* for the output's metadata */
    json_t *pending;     /* [cell, earlier sources, source] of those that the savepoint may lack */
};

/* Takes the value of REITOS_CONTINUE, or NULL. */
struct resume_rules resume_rules_parse(const char *words);
/* `old` is the earlier output and `versions` the answer to `cells`; both may be NULL. */
struct resume_plan resume_plan_make(const json_t *notebook, const json_t *old,
                                    const json_t *versions, struct resume_rules rules);
void resume_plan_free(struct resume_plan *plan);
/* Gives the cells up to the plan's autosave the text with which they ran. */
void resume_plan_drop_edits(struct resume_plan *plan, json_t *notebook, const json_t *versions);
/* Returns the text of the cell that continues at the plan's autosave. Heap. */
char *resume_plan_next_source(const struct resume_plan *plan, const json_t *notebook);

/* Judges by the unindented lines, and errs towards false. Imports count as definitions. */
bool resume_plan_only_defines(const char *source);

#endif
