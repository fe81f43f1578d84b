/* Energy: what devices and cores have drawn, and for whom.
 *
 *     struct meter_user u = {.devices = 1 << 3, .share = 1000, .cores = 2};
 *     u.cpu_us = u.cpu_before = meter_cpu_us(pid);
 *     ...
 *     u.cpu_us = meter_cpu_us(pid);
 *     meter_tick(m, users, n);                  // u.joules has grown
 *
 * Call meter_tick() before anything changes about who holds what, and every METER_EVERY_S at least:
 * counters of processors turn over.
 *
 * Devices have a counter of their own, processors RAPL (root only, and seldom in a virtual
 * machine): what these say is `measured`. The rest is modelled by utilisation, between idle and
 * busy watts (below; docs/administration/operations.md has their sources). Simulated devices draw
 * nothing. While a counter cannot be read or does not advance, the model replaces it.
 *
 * Whose they are:
 * - What a device draws while it is held is its holders', by share, whether it works or not.
 * - Of what cores draw, the part that idle ones would is split by cores held, the rest by
 *   processor time used.
 * - What remains is nobody's. So all together have drawn what was metered, no more and no less.
 *
 * One thread.
 */
#ifndef REITOS_DEVICE_METER_H
#define REITOS_DEVICE_METER_H

#include "device/device.h"

#define METER_EVERY_S 30

/* Watts of the model: of a core; of a device, where it does not tell its limit, and what part of
 * that it draws when idle. */
#define METER_CORE_IDLE_W 0.74
#define METER_CORE_BUSY_W 3.5
#define METER_DEVICE_BUSY_W 250
#define METER_DEVICE_IDLE 0.1

struct meter_user {
    uint64_t devices;   /* a bit for each of devices_at() that it holds */
    uint32_t share;     /* of each, in thousandths */
    uint32_t cores;     /* that it holds */
    int64_t cpu_us;     /* processor time that its processes have used, see meter_cpu_us() */
    int64_t cpu_before; /* the same at the last meter_tick(), which moves it on */
    double joules;      /* drawn for it so far */
    double measured;    /* of these */
};

struct meter_total {
    double joules, measured;
    double unowned; /* of these */
};

struct meter;
/* `d` is needed until meter_close(). `root`: where proc/ and sys/ are, "" for the machine's own. */
struct meter *meter_open(struct devices *d, const char *root);
void meter_close(struct meter *m); /* NULL-safe */
void meter_tick(struct meter *m, struct meter_user *const *users, size_t n);
struct meter_total meter_total(const struct meter *m); /* since meter_open() */

struct meter_counter {
    uint64_t last;   /* UINT64_MAX: it was unreadable */
    double still_s;  /* for how long it has not changed */
    bool has_warned; /* once only, because a counter may fail at every other reading */
};
/* Without a meter: the joules that a device has drawn in the `seconds` since `c` last advanced. */
double meter_device(struct meter_counter *c, const struct device *d, double seconds,
                    bool *ret_measured);

/* Processor time of a process and of all its descendants, running or reaped; 0 when there is none.
 */
int64_t meter_cpu_us(int64_t pid);

#endif
