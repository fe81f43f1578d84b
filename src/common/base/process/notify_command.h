/* Starts the user's --notify-command. It is detached: it outlives the caller, and is killed after a
 * minute. Its errors go to run/notify.log in the data folder. Blocks briefly. Any thread.
 */
#ifndef REITOS_BASE_NOTIFY_COMMAND_H
#define REITOS_BASE_NOTIFY_COMMAND_H

#include "base/formats/json.h"

/* Returns as much of the UTF-8 text as REITOS_CELL_ERROR may hold. New reference. */
json_t *notify_command_detail(const char *text);
/* The command gets `envp` without the server's tokens, and the variables in `details`, so the shell
 * parses none of their text. Logs a failure. */
void notify_command_start(const char *command, const char *data, char *const *envp,
                          json_t *details);

#endif
