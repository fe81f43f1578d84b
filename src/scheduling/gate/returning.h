/* The waits of a script that has stepped aside, and is loading its savepoint again.
 *
 * None of its code is running, so SIGINT and SIGTERM simply end the process while it waits. Python
 * could not run a handler before the wait is over. The caller serializes requests. */
#ifndef REITOS_GATE_RETURNING_H
#define REITOS_GATE_RETURNING_H

#include "gate/client.h"

/* As connection_request(), with client_report(). A returning script prints no status. */
bool returning_request(enum gate_op op, unsigned value, struct gate_message *reply);

GATE_EXPORT void reitos_gate_set_returning(int on);
/* The duration of all requests that have ended, whether or not the process was returning. */
GATE_EXPORT unsigned reitos_gate_waited_ms(void);

#endif
