#include "gpu/driver_trust.h"

#include <string.h>

#include "base/alloc.h"
#include "base/buf.h"
#include "base/files/fs.h"
#include "base/log.h"

#define DEATHS_MAX 2 /* a single process may have been killed by its user */
#define FILE_MAX 1024

/* Every user sees the fault, but the remedy is for whoever runs the server. */
static void set_stored_fault(struct driver_trust *trust, const char *cause)
{
    trust->fault = xasprintf("%.*s", (int)strcspn(cause, "\n"), cause);
    log_warn("to try this GPU driver again, delete the file and restart the server", "file",
             trust->path, NULL);
}

void driver_trust_identify(struct driver_trust *trust, const char *version)
{
    autobuf struct buf cause = BUF_INIT(FILE_MAX);
    free(trust->path);
    trust->path = xasprintf("%s/gpu-driver-%s.fault", trust->folder, version);
    if (!trust->fault && fs_read_path(trust->path, FILE_MAX, &cause, NULL) >= 0)
        set_stored_fault(trust, buf_str(&cause));
}

static bool store_fault(const struct driver_trust *trust, const char *cause)
{
    struct err e = {0};
    if (fs_write_path(trust->path, cause, strlen(cause), 0600, &e) >= 0)
        return true;
    log_warn("cannot record the fault of the GPU driver", "reason", e.msg, NULL);
    return false;
}

void driver_trust_revoke(struct driver_trust *trust, const char *what,
                         const struct checkpoint_reply *reply)
{
    if (trust->fault)
        return;
    autofree char *cause = xasprintf("%s failed: %s", what, reply->reason);
    if (reply->traits & CHECKPOINT_DRIVER_FAULT && trust->path && store_fault(trust, cause))
        set_stored_fault(trust, cause);
    else
        trust->fault = xasprintf("%s; run reitos doctor --gpu", cause);
    log_warn("GPU checkpoints are off", "reason", trust->fault, NULL);
    trust->notice = xasprintf("The driver's GPU swapping is off, because %s. Saving is not "
                              "affected. An idle kernel now releases its GPU by offloading, or by "
                              "restarting from its saved state.",
                              trust->fault);
}

void driver_trust_note_restore(struct driver_trust *trust, const struct checkpoint_reply *reply)
{
    if (reply->result == CHECKPOINT_DONE)
        trust->deaths = 0;
    if (reply->result != CHECKPOINT_BROKEN)
        return;
    if (reply->traits & CHECKPOINT_DRIVER_FAULT || ++trust->deaths >= DEATHS_MAX)
        driver_trust_revoke(trust, "swapping a process in", reply);
}

void driver_trust_clear(struct driver_trust *trust)
{
    free(STEAL(trust->path));
    free(STEAL(trust->fault));
    free(STEAL(trust->notice));
}
