/* Costs, sharing gains and the cheapest placement, derived from measured peaks.
 * docs/tools/serve-bench.md defines the formulas and fields. Pure; any thread. */
#ifndef REITOS_SERVING_REPORT_H
#define REITOS_SERVING_REPORT_H

#include "base/formats/json.h"
#include "serve_bench/load/bench.h"

/* How many dedicated servers the peak's load would need; above 1, sharing saves money. */
double report_sharing_gain(const struct bench *b, const struct peak *peak);
json_t *report_json(const struct bench *b); /* new reference */
/* "resnet", or "resnet + inception". Heap. */
char *report_mix_name(const struct bench *b, const struct load *load);

/* Latency against offered rate, as SVG. */
void report_plot_latency(const struct bench *b, struct buf *out);
/* For two models, the rates that each device sustains at once. Returns false, and writes nothing,
 * unless some mix of exactly two models was measured. */
bool report_plot_sharing(const struct bench *b, struct buf *out);

#endif
