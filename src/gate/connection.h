/* The process's one connection to the shim. Calls block; the caller serializes requests. */
#ifndef REITOS_GATE_CONNECTION_H
#define REITOS_GATE_CONNECTION_H

#include <stdbool.h>

#include "gate/protocol.h"

/* Registers the process for `gpus` devices. Returns the shared page, which is never unmapped, with
 * GATE_WELCOME in `reply`; or NULL with the reason in reply->text. */
struct gate_page *connection_open(unsigned gpus, struct gate_message *reply);
/* Waits for GATE_GRANTED or GATE_DENIED, and passes status lines to `report`. If `interruptible`, a
 * handled SIGINT or SIGTERM cancels the request. Returns false if the connection is lost. */
bool connection_acquire(bool interruptible, void (*report)(const char *text),
                        struct gate_message *reply);
void connection_notify_saved(void); /* any thread; does not block */
void connection_close(void);

#endif
