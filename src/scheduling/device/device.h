/* What this machine can lend to cells: accelerators and cores.
 *
 * GPUs and MIG instances come from NVIDIA's management library (nvml.c, by dlopen; without it there
 * are none, which is no error), simulated devices from the configuration; those are called
 * SIMULATED wherever they are shown. Cores are those that this process may use.
 *
 *     devices_open(&conf, &d, &e);
 *     devices_refresh(d);                      // before their figures are looked at
 *     for (size_t i = 0; i < devices_count(d); i++)
 *         use(devices_at(d, i));
 *
 * One thread. A driver that hangs (a GPU that has fallen off the bus) costs its caller
 * DEVICE_WAIT_MS once; then the device is `lost` until it answers again, and nobody waits for it.
 */
#ifndef REITOS_DEVICE_DEVICE_H
#define REITOS_DEVICE_DEVICE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define DEVICE_MAX 64
#define DEVICE_WAIT_MS 2000
#define DEVICE_ID_MAX 96

#define DEVICE_NAMES_MAX 128

enum device_kind { DEVICE_GPU, DEVICE_SIM };

struct device {
    char id[DEVICE_ID_MAX]; /* "GPU-1b2c...", "MIG-...", "sim:0": what CUDA_VISIBLE_DEVICES takes */
    char name[DEVICE_ID_MAX]; /* "NVIDIA H200", "SIMULATED" */
    enum device_kind kind;
    uint64_t memory; /* bytes; 0: it has none of its own */
    uint8_t island;  /* those of one are linked by NVLink or, without that, at the same processor */
    bool mig;        /* a MIG instance: one process can use only one of them */
    bool detached;   /* a hot-plug slot without its GPU; it is also `lost` */
    /* as of the last devices_refresh() */
    uint64_t reserved; /* the driver's part of `memory`, which CUDA leaves out of its total */
    uint64_t memory_used;
    /* The part of that which is not known to be kernels'. UINT64_MAX: it could not be measured. */
    uint64_t outside;
    bool lists_processes;   /* false if it has none, or the driver hides them, as in a container */
    bool unmetered;         /* the driver does not report the memory of some foreign process */
    uint32_t busy_permille; /* UINT32_MAX: not known (MIG instances do not say) */
    bool lost;              /* does not answer, or has to be reset */
    uint32_t own;         /* kernels' processes that use it, be they idle: they hold memory on it */
    uint32_t foreign;     /* others */
    uint64_t millijoules; /* drawn since its driver was loaded; UINT64_MAX: not known */
    uint32_t max_watts;   /* its power limit; 0: not known */
    uint32_t celsius;     /* 0: not known */
    uint32_t ignored;     /* processes that match devices_conf.ignore; not counted as foreign */
    /* The first three foreign processes, in printable ASCII: "python3 (pid 12), a.out (pid 7)". */
    char foreign_names[DEVICE_NAMES_MAX];
    uint32_t outside_programs; /* the foreign ones, and those that only their user's lease covers */
    char outside_names[DEVICE_NAMES_MAX];
};

/* Decides for each GPU which processes belong there. Called like devices_conf.is_own. */
struct device_audit {
    bool (*is_leased)(void *arg, size_t device, int64_t pid);
    void (*found_foreign)(void *arg, size_t device, int64_t pid); /* not leased, and not ignored */
    bool (*is_tenant)(void *arg, int64_t pid); /* leased, and its memory is in the accounts */
};

struct devices;
struct devices_conf {
    uint32_t simulated; /* how many to make up */
    const char *nvml;   /* path of libnvidia-ml; NULL: where it usually is; "": none */
    /* CUDA_VISIBLE_DEVICES of whoever started us; NULL: all. As CUDA reads it: UUIDs, their unique
     * beginnings, or numbers; the first that is none ends the list. Numbers follow PCI addresses.
     * Simulated devices are always there. */
    const char *visible;
    /* Does this process belong to a kernel? NULL: if it descends from ours. */
    bool (*ours)(void *arg, int64_t pid);
    void *arg;
    /* Claims further processes, such as jobs that are not our descendants. May be NULL. Called with
     * `arg` on the caller's thread, from devices_open() and devices_refresh(). */
    bool (*is_own)(void *arg, int64_t pid);
    /* Programs that never count as foreign, besides desktop and MPS servers: names or shell
     * patterns, separated by commas. Only the first 15 bytes of a name are compared. May be NULL.
     */
    const char *ignore;
    /* IDs of GPUs that will get slots, in any one string; they are not listed before. May be NULL.
     */
    const char *hotplug;
    const struct device_audit *audit; /* replaces `ours` and `is_own`; static; may be NULL */
};

/* Never fails for want of devices; `e` tells of a configuration that cannot be. `conf` and its
 * strings are needed during the call only, `ours` and `arg` until devices_close(). */
int devices_open(const struct devices_conf *conf, struct devices **ret, struct err *e) WARN_UNUSED;
void devices_close(struct devices *d); /* NULL-safe */

/* Devices keep their numbers. More may come with a call: a driver can take long to start. */
void devices_refresh(struct devices *d);
void devices_refresh_energy(struct devices *d); /* `millijoules` and `busy_permille` only: quick */
size_t devices_count(const struct devices *d);
const struct device *devices_at(const struct devices *d, size_t i);
/* Why GPUs are missing although a driver is installed ("Driver Not Loaded"); "": all is well. */
const char *devices_fault(const struct devices *d);

/* Hot-plug. A slot is a device number for a GPU that comes and goes; it starts detached.
 * Returns its number, or ERR_LIMIT. A GPU that is listed already becomes the slot. */
int devices_add_slot(struct devices *d, const char *id, enum device_kind kind) WARN_UNUSED;
/* Takes effect at the next devices_refresh(); an attached GPU is lost until the driver lists it.
 * Returns whether anything changed. */
bool devices_set_slot(struct devices *d, size_t i, const char *id, const char *name, bool attached);
/* Makes the next devices_refresh() reload NVML, which enumerates GPUs only when it starts. */
void devices_request_rescan(struct devices *d);
/* Likewise, but only if the driver is missing or has listed no GPU. */
void devices_retry_driver(struct devices *d);
/* Notes which GPUs the driver lists now. While one is expected, no GPU is added to the list. */
void devices_expect_gpu(struct devices *d, bool expect);
/* The ID of the only GPU that has appeared since, or NULL. Valid until the next refresh. */
const char *devices_find_new_gpu(const struct devices *d);

/* Numbers of the cores that this process may use, least first: those of its affinity, and of them
 * no more than its control group's quota is worth, but one at least. Returns how many; at most
 * `max`. */
size_t device_cores(uint32_t *ret, size_t max);
uint64_t device_memory(void); /* bytes of this machine, or of its control group if that is less */
/* Makes both ignore this process's control group, for a broker in a pod. Before threads start. */
void device_serve_node(void);

#endif
