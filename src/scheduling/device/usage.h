/* What cells have used: who held devices and cores, for how long, and what these drew.
 *
 * A journal in the data folder, usage/YYYY-MM.jsonl (UTC): one JSON object a line, appended and
 * never changed. A crash of the machine may lose the last seconds; a line that was cut short is
 * passed over, and counted. What cells and scripts use besides leases is in the footprint log
 * (footprint_log.h), which only queries that ask for it see.
 *
 * Blocking, but for the disk's cache only. One thread of each process may add.
 */
#ifndef REITOS_DEVICE_USAGE_H
#define REITOS_DEVICE_USAGE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "device/carbon.h"
#include "device/footprint.h"

#define USAGE_FOOTPRINTS "usage/footprint" /* in the data folder */

/* A cell that has ended, or a time in which its kernel held devices without one. A kernel's entries
 * follow each other: no time is in two of them. */
struct usage_entry {
    int64_t end_us;     /* wall clock; 0: now */
    const char *user;   /* NULL: usage_user() */
    const char *kernel; /* id */
    const char *path;   /* of the notebook, below the served root; NULL: none */
    int64_t count;      /* execution count; 0: no cell */
    double waited;      /* seconds in the queue for devices */
    double held;        /* seconds for which it had the devices and cores */
    double paused;      /* further seconds after the grant, in which others had them */
    /* Seconds of waiting outside the queue: for more memory, a copy, or the restart after an
     * eviction. They may lie before the request, or within `held`. */
    double delayed;
    double run; /* of `held`: the cell's code ran */
    uint32_t devices, cores;
    bool simulated;          /* the devices are */
    double joules, measured; /* drawn in all; of these, by counters and not by the model */
    uint32_t share, memory;  /* thousandths charged of each device, and MiB; 0: not recorded */
    bool unleased;           /* the devices were used outside the queue */
    const char *cell;        /* the client's ID for it, or a label in parentheses; NULL: none */
    /* An entry of the footprint log has its names, these fields, and zeros. */
    bool is_footprint;
    double span; /* seconds before its end over which it has accrued */
    struct footprint_amounts footprint;
};

/* Device-seconds that an entry is charged: tenants that share a device split its time. */
double usage_device_seconds(const struct usage_entry *u);
/* Seconds that an entry has waited for any reason: in the queue, paused, or delayed. */
double usage_waited_seconds(const struct usage_entry *u);

/* False for unleased use and for jobs. The gaps between their entries mean nothing, because a job's
 * name has a process ID, which a later job may get again. */
bool usage_is_of_kernel(const struct usage_entry *u);

/* Who runs this process: JupyterHub's name for them, else the system's. */
const char *usage_user(void);

/* `data`: the data folder. */
int usage_add(const char *data, const struct usage_entry *u, struct err *e) WARN_UNUSED;
/* The same, in a log that all users can read. */
int usage_add_public(const char *data, const struct usage_entry *u, struct err *e) WARN_UNUSED;

/* An entry's line in the log, which starts with its time. Heap; NULL if the entry is invalid. */
char *usage_format(const struct usage_entry *u);
/* The reverse, from the parsed line, whose strings it borrows. False if that is no entry. */
bool usage_parse(const json_t *line, struct usage_entry *ret);
/* What the entries of one cell have in common: its notebook, and its ID or else its count. Heap. */
char *usage_cell_key(const struct usage_entry *u);

/* Replaces this process's snapshot of the leases that have not ended, usage/running-PID. Readers
 * ignore a snapshot that is older than USAGE_RUNNING_S, so it must be renewed more often. */
#define USAGE_RUNNING_PREFIX "running-"
#define USAGE_RUNNING_S 15
int usage_set_running(const char *data, const struct usage_entry *entries, size_t count,
                      bool is_public, struct err *e) WARN_UNUSED;

enum usage_by { USAGE_USER, USAGE_KERNEL, USAGE_NOTEBOOK, USAGE_DAY, USAGE_CELL };

struct usage_query {
    int64_t from_us, to_us; /* entries that ended from the one on and before the other; 0: all */
    enum usage_by by;
    struct carbon *carbon; /* NULL: grams are not known, and 0 */
    /* Optional; sees each selected entry before it is counted, and may change it. */
    void (*visit)(void *arg, struct usage_entry *entry);
    void *arg;
    bool running;           /* also count the leases that have not ended, as if they ended now */
    const char *footprints; /* the data folder whose footprint log counts too; NULL: leases only */
    double pue;             /* multiplies `joules` and `grams` of the rows; 0: as 1 */
};

struct usage_row {
    char *key;      /* "" for what has none */
    char *cell;     /* by cell, `key` is the notebook and this is the entries' `cell`; or NULL */
    int64_t count;  /* by cell: the latest execution count */
    uint64_t cells; /* that had a lease */
    double waited, run;              /* seconds */
    double devices, cores;           /* seconds times number held */
    double whole_devices;            /* the same, if a share of a device counted as all of it */
    double idle_devices, idle_cores; /* of these: while no cell ran */
    double simulated, unleased;      /* of `devices` */
    double joules, measured, grams;
    double leased_joules; /* of `joules`, without the facility's overhead */
    struct footprint_amounts footprint;
};

/* An idle kernel that others cull loses its devices after so many seconds. */
#define USAGE_CULL_S 1800

struct usage {
    struct usage_row *rows; /* the heaviest first; days in order */
    size_t n;
    struct usage_row total; /* without key */
    /* What the same kernels would have held, each from the start of its first cell to the end of
     * its last and always as many devices as it ever had: all the time; and with gaps given back
     * after USAGE_CULL_S. In device-seconds. Neither counts what is held beyond the last cell,
     * which favours them. Jobs and unleased use count as whole devices while they held any. */
    double reserved, culled;
    uint64_t unreadable; /* lines */
};

int usage_sum(const char *data, const struct usage_query *q, struct usage *ret,
              struct err *e) WARN_UNUSED;
void usage_free(struct usage *u);

#endif
