/* A kernel that belongs to one command (`run`, `kernel-proxy`): started through the shim, its
 * journal read from the beginning, stopped at the end.
 *
 * Loop thread only; callbacks run on the loop. kern_close() is not for use in them.
 */
#ifndef REITOS_CLI_KERN_H
#define REITOS_CLI_KERN_H

#include <uv.h>

#include "base/config/installed.h"
#include "cli/core/cli.h"
#include "shimc/shimc.h"
#include "wire/jmsg.h"

/* Connects to the shim of the configured data folder. `start`: one is started when none runs;
 * without it a missing shim is ERR_UNAVAILABLE. */
int kern_connect(uv_loop_t *loop, const struct cli *c, int start, const struct shimc_ops *ops,
                 void *arg, struct shimc **ret, struct err *e) WARN_UNUSED;
/* The same for the private shim in the folder `runtime`, unless that is NULL. */
int kern_connect_at(uv_loop_t *loop, const struct cli *c, const char *runtime, int start,
                    const struct shimc_ops *ops, void *arg, struct shimc **ret,
                    struct err *e) WARN_UNUSED;

/* If an on-demand server uses the data folder, this process connects to its relay in place of the
 * shim from now on, and so follows kernels to their workers. Returns whether it does. */
bool kern_use_relay(const struct cli *c);

struct kern_ops {
    void (*up)(void *arg, json_t *model);            /* started; borrowed */
    void (*message)(void *arg, struct jmsg *m);      /* the next one of the journal; borrowed */
    void (*ended)(void *arg, const struct err *why); /* it did not start, died or was lost; once */
    /* whether more messages are welcome; NULL: always. After "no" call kern_resume(). */
    int (*ready)(void *arg);
};

struct kern_conf {
    const char *id;   /* of the new kernel; NULL: any */
    const char *spec; /* kernelspec; NULL: the default one */
    const char *cwd;
    const char *runtime; /* of a private shim; NULL: the shared shim */
    const char *user;    /* whose cells these are; NULL: who runs this process */
    json_t *annotation;  /* borrowed object */
    json_t *env;         /* borrowed object that replaces the shim's environment; may be NULL */
    char *const *args;   /* nargs further arguments for the kernel's program */
    int nargs;
    int needs_python;       /* refuse kernels of other languages, ERR_UNSUPPORTED */
    int inherit_attributes; /* those of this process (proc/attributes.h), and not the shim's */
    int accepts_folder;     /* as `spec`; see shimc/kspec.h */
    const char *python;     /* for a kernelspec's plain "python", unless configured; or NULL */
    int no_zygote;          /* start a new interpreter */
    int adopt;              /* take over the running kernel with this id, from its next message */
    int restore;            /* start with the last saved state of an earlier kernel with this id */
    int resume;             /* otherwise, ask for the state of the notebook's last kernel */
    /* Whether to continue in a new process after a crash; asked once the messages from before the
     * crash are delivered. NULL: never. */
    int (*recovers)(void *arg);
};

/* The request that kern_open() would send, with the kernel's `argv` and `env`. New reference. */
int kern_make_request(const struct cli *c, const struct kern_conf *conf, json_t **ret,
                      struct err *e) WARN_UNUSED;

struct kern;
int kern_open(uv_loop_t *loop, const struct cli *c, const struct kern_conf *conf,
              const struct kern_ops *ops, void *arg, struct kern **ret, struct err *e) WARN_UNUSED;
void kern_send(struct kern *k, struct jmsg *m); /* borrowed */
void kern_interrupt(struct kern *k);
/* Stops the kernel (at once with `now`), then calls `done`, also when that failed. */
void kern_stop(struct kern *k, int now, void (*done)(void *arg), void *arg);
/* The same, not at once, and for a cause of base/process/stop_cause.h. */
void kern_stop_because(struct kern *k, const char *cause, void (*done)(void *arg), void *arg);
void kern_resume(struct kern *k);
/* Returns whether the main thread of the kernel, or of a child such as its compiler, has computed
 * since the last call, or now waits for a processor or a disk. */
bool kern_has_progressed(struct kern *k);
/* Takes the kernel `id` from the command that owns it, gives it `annotation` (borrowed) and kills
 * the present one. `done` gets its model and must call kern_rewind(); after an error, nothing has
 * changed. It is not called after kern_stop(). */
void kern_take_over(struct kern *k, const char *id, json_t *annotation, shimc_cb done, void *arg);
/* Delivers the journal from position `from`, starting in the loop's next round. */
void kern_rewind(struct kern *k, uint64_t from);
const json_t *kern_model(const struct kern *k); /* the shim's last report, or NULL; borrowed */
json_t *kern_argv(const struct kern *k);        /* borrowed */
int kern_keeps_state(const struct kern *k);
int kern_lost_shim(const struct kern *k);                  /* whether that is why it ended */
int kern_is_python(const struct cli *c, const char *spec); /* `spec` as in kern_conf */
void kern_close(struct kern *k);                           /* NULL-safe; detaches from the shim */

/* The environment of this process as an object of strings; new reference. */
json_t *kern_environ(void);

#endif
