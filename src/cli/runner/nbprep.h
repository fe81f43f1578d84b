/* Getting a notebook ready to be run: nbformat 4.5 with cell ids, and parameters as papermill
 * injects them. Pure functions on JSON trees. */
#ifndef REITOS_CLI_NBPREP_H
#define REITOS_CLI_NBPREP_H

#include "base/formats/json.h"

#define NBPREP_LITERAL_MAX ((size_t)16 << 20)

/* Brings a checked notebook to nbformat 4.5: the minor version, an id for each cell that lacks a
 * valid or unique one, outputs and execution_count of code cells. Removes the error
 * banners left by a failed papermill run. */
void nbprep_upgrade(json_t *notebook);

/* Takes "name=value" apart; *ret_name and *ret_literal are heap strings. The value becomes a
 * Python literal: numbers, true, false and none (or null) in any of Python's and JSON's spellings,
 * JSON lists, objects and quoted strings; anything else is a string as it stands. ERR_INVALID. */
int nbprep_param(const char *text, char **ret_name, char **ret_literal, struct err *e) WARN_UNUSED;

/* `value` as Python source. The caller frees it; NULL beyond NBPREP_LITERAL_MAX bytes. */
char *nbprep_literal(const json_t *value);
/* The same, but a string is not quoted. */
char *nbprep_text(const json_t *value);
/* Length in bytes of the Python identifier at the start of `text`; 0 if there is none. */
size_t nbprep_identifier_length(const char *text);

/* Puts a cell tagged "injected-parameters" in: in place of an earlier one, else after the cell
 * tagged "parameters", else at the top. `params` is an object name -> literal (borrowed). */
void nbprep_inject(json_t *notebook, const json_t *params);

int nbprep_tagged(const json_t *cell, const char *tag);
/* The cell's first error output other than that of sys.exit(0), borrowed; NULL if there is none. */
const json_t *nbprep_shown_error(const json_t *cell);

/* Kernelspec that the notebook names, NULL when it names none. */
const char *nbprep_kernel(const json_t *notebook);

#endif
