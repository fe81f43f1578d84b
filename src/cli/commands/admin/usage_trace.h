/* reitos usage --trace: the usage log in the simulator's native CSV format. Blocking. */
#ifndef REITOS_CLI_USAGE_TRACE_H
#define REITOS_CLI_USAGE_TRACE_H

#include "device/usage_report.h"

/* Writes the entries in the query's period to `path`; "-" is stdout. ERR_NOT_FOUND: there are none.
 */
int usage_trace_export(const struct conf *conf, const struct usage_query *q, const char *path,
                       struct err *e) WARN_UNUSED;

#endif
