/* The process that stores the savepoints of a script, which has taken the place of `reitos run`.
 *
 * It is no child of the script and has its own session, so the script's signals and wait() are
 * those of plain Python. It ignores the signals that end a job. When its control socket is shut
 * down or closed, it stores what it was sent, finishes the mirror's copy and exits. Blocking; call
 * it before any thread is started. */
#ifndef REITOS_CLI_SCRIPT_STORE_H
#define REITOS_CLI_SCRIPT_STORE_H

#include "base/sys.h"
#include "cli/core/cli.h"

struct script_store {
    char kernel[SYS_UUID_MAX]; /* the ID under which the script saves */
    int control;               /* reads end-of-file once the process has exited */
    int run_file;              /* open for reading and writing, and locked */
};

/* `run_file` is absolute, and is created if need be; the savepoints belong to it. The caller owns
 * both descriptors. ERR_BUSY if another script uses the file. While the process of an earlier run
 * still has the store, the new one stands by.
 *
 * It returns before the store's index is loaded. The result of that follows on `control`, as a
 * second greeting (await_loading() in python/reitos/script/running/store_process.py). */
int script_store_start(const struct cli *c, const char *run_file, struct script_store *ret,
                       struct err *e) WARN_UNUSED;

/* The same process for a kernel that has loaded the extension (python/reitos/guest/store.py). Its
 * control socket is standard input, and its stderr `log`, which is borrowed. It opens the store
 * once the kernel has locked `lock_path` as a script does its run file, and has asked for it. */
int script_store_start_for_kernel(const struct cli *c, const char *notebook, const char *lock_path,
                                  int log, struct err *e) WARN_UNUSED;

/* Becomes that process for a running script, whose first one has died, and returns once `control`
 * has ended (python/reitos/script/running/store_process.py). It records no footprint. */
void script_store_serve_again(const struct cli *c, const char *run_file, int control);

#endif
