/* Keeps the programs that a gated process starts in the queue.
 *
 * A child gets the gate back into LD_PRELOAD. If its environment was built from scratch, it also
 * gets the parent's variables that name the queue. Nothing changes if it has
 * REITOS_GATE_INHERIT=off, or if neither environment names a queue. */
#include <string.h>
#include <unistd.h>

#include "gate/defaults.h"
#include "gate/visible.h"
#include "preload/children.h"

#define VARIABLE_PREFIX "REITOS_GATE_"

static bool belongs_to_queue(const char *entry)
{
    char *const env[] = {(char *)entry, NULL};
    const char *devices = child_environment_value(env, VISIBLE_ENV);
    if (*devices) /* a cell with a request has the UUIDs of its lease */
        return visible_is_placeholder(devices) || !strncmp(devices, "GPU-", strlen("GPU-"));
    for (size_t i = 0; i < sizeof gate_defaults / sizeof *gate_defaults; i++)
        if (child_environment_find(env, gate_defaults[i].name))
            return true;
    return !strncmp(entry, VARIABLE_PREFIX, strlen(VARIABLE_PREFIX));
}

static bool needs_change(struct child_environment *e)
{
    if (!strcmp(child_environment_value(e->given, VARIABLE_PREFIX "INHERIT"), "off"))
        return false;
    if (child_environment_find(e->given, GATE_ENV_SOCKET))
        return !strstr(child_environment_value(e->given, PRELOAD_ENV), GATE_LIBRARY);
    e->offered = environ;
    e->is_needed = belongs_to_queue;
    return child_environment_find(environ, GATE_ENV_SOCKET) != NULL;
}

bool children_want_library(struct child_program program, struct child_environment *e)
{
    (void)program;
    return needs_change(e) && access(e->library, R_OK) == 0;
}
