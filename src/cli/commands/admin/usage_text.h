/* `reitos usage` for people. resources/resource_reports.py shows the same in a notebook. */
#ifndef REITOS_CLI_USAGE_TEXT_H
#define REITOS_CLI_USAGE_TEXT_H

#include "base/formats/json.h"

/* `report` is the command's JSON output, and `by` the field that names its rows. Returns a new
 * {columns: [title], names: how many of them name the row, rows: [[text]]}. */
json_t *usage_table(const json_t *report, const char *by);

/* Heap. Three digits, in a unit that suits the size. */
char *usage_format_energy(double kwh);
char *usage_format_seconds(double seconds);

#endif
