/* Work to be simulated: sessions of cells that run one after the other, recorded or made up.
 *
 * A recorded trace is a CSV file, recognized by its columns: docs/tools/simulator.md describes the
 * formats.
 */
#ifndef REITOS_SIM_TRACE_H
#define REITOS_SIM_TRACE_H

#include "sched/sched.h"

/* How a running cell can give up its devices. */
enum trace_preemption {
    TRACE_PREEMPTION_UNKNOWN,
    TRACE_PREEMPTION_NEVER,
    TRACE_PREEMPTION_CHECKPOINT,
    TRACE_PREEMPTION_SAVEPOINT,
    TRACE_PREEMPTION_BOTH
};

struct trace_cell {
    int64_t start, length; /* microseconds; start from the beginning of the trace */
    struct sched_need need;
    uint32_t session, next; /* next: of the same session; SCHED_NONE */
    uint32_t user;
    enum trace_preemption preemption;
    int64_t deferrable; /* it may start so much later, when the grid emits less; 0: not */
    int64_t gpu_memory; /* bytes in use on each of its GPUs; 0: unknown */
    int64_t state;      /* bytes that its savepoint has; 0: unknown */
};

struct trace {
    struct trace_cell *cells; /* by start */
    uint32_t n, sessions;
    uint32_t users;        /* as many as sessions where the trace does not tell them */
    uint32_t left_out;     /* rows of work that never ran */
    char **session_ids;    /* as written in the file; NULL for a synthetic trace */
    char *unknown_columns; /* names of ignored columns, or NULL */
    char *notes;           /* lines that tell the user how the file was interpreted, or NULL */
};

/* `name` is what errors say before the line. Starts that are known to the minute are spread over
 * it, by `seed`. ERR_PARSE with line and column. */
int trace_parse(const char *name, const char *text, size_t len, uint64_t seed, struct trace *ret,
                struct err *e) WARN_UNUSED;
/* `path` may be a pipe, or "-" for standard input, here and in trace_load_nodes(). */
int trace_load(const char *path, uint64_t seed, struct trace *ret, struct err *e) WARN_UNUSED;
void trace_free(struct trace *t);

/* Hosts of a file like openb_nodes.csv; heap. */
int trace_parse_nodes(const char *name, const char *text, size_t len, struct sched_size **ret,
                      uint32_t *ret_n, struct err *e) WARN_UNUSED;
int trace_load_nodes(const char *path, struct sched_size **ret, uint32_t *ret_n,
                     struct err *e) WARN_UNUSED;

/* Brings cells into order and links those of a session, whose numbers may be any. The cells of one
 * session that start together keep their order. */
void trace_order(struct trace *t, int64_t spread_us, uint64_t seed);

/* ---- synth.c: made up from measured distributions ---- */

/* "classroom" or "classroom:300": a preset, and how many sessions. The same seed gives the same
 * trace. ERR_INVALID. */
int trace_synthetic(const char *text, uint64_t seed, struct trace *ret, struct err *e) WARN_UNUSED;

/* Numbers that look random (splitmix64). */
static inline uint64_t trace_random(uint64_t *state)
{
    uint64_t x = *state += 0x9e3779b97f4a7c15;
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return x ^ x >> 31;
}

#endif
