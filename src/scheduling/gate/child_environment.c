#include "gate/child_environment.h"

#include <stdbool.h>
#include <string.h>

#include "gate/defaults.h"
#include "gate/visible.h"

#define VARIABLE_PREFIX "REITOS_GATE_"
#define INHERIT_ENV VARIABLE_PREFIX "INHERIT"

static size_t count_entries(char *const *env)
{
    size_t count = 0;
    while (env && env[count])
        count++;
    return count;
}

/* Returns the entry's value if it has this name, which may itself be followed by "=VALUE". */
static const char *value_if_named(const char *entry, const char *name)
{
    size_t length = strcspn(name, "=");
    if (strncmp(entry, name, length) != 0 || entry[length] != '=')
        return NULL;
    return entry + length + 1;
}

/* The last of several entries counts, as it does for the dynamic linker. */
static const char *find_value(char *const *env, const char *name)
{
    for (size_t i = count_entries(env); i > 0; i--) {
        const char *value = value_if_named(env[i - 1], name);
        if (value)
            return value;
    }
    return NULL;
}

static const char *given_libraries(const struct child_environment *e)
{
    const char *libraries = find_value(e->given, PRELOAD_ENV);
    return libraries ? libraries : "";
}

static bool needs_change(const struct child_environment *e)
{
    const char *inherit = find_value(e->given, INHERIT_ENV);
    if (inherit && !strcmp(inherit, "off"))
        return false;
    if (find_value(e->given, GATE_ENV_SOCKET))
        return !strstr(given_libraries(e), GATE_LIBRARY);
    return find_value(e->parent, GATE_ENV_SOCKET) != NULL;
}

/* Counts LD_PRELOAD and the final NULL too. */
static size_t count_slots(const struct child_environment *e)
{
    return count_entries(e->given) + count_entries(e->parent) + 2;
}

size_t child_environment_size(const struct child_environment *e)
{
    if (!needs_change(e))
        return 0;
    size_t text = sizeof(PRELOAD_ENV "=:") + strlen(e->gate) + strlen(given_libraries(e));
    return count_slots(e) * sizeof(char *) + text;
}

static void join_libraries(char *out, const char *first, const char *second)
{
    out = stpcpy(stpcpy(out, PRELOAD_ENV "="), first);
    if (*second)
        stpcpy(stpcpy(out, ":"), second);
}

/* The gate must precede a preloaded driver, but AddressSanitizer aborts unless it comes first. */
static void write_preload(const struct child_environment *e, char *out)
{
    const char *libraries = given_libraries(e);
    if (strstr(libraries, GATE_LIBRARY))
        join_libraries(out, libraries, "");
    else if (strstr(libraries, "libasan") || strstr(libraries, "libclang_rt.asan"))
        join_libraries(out, libraries, e->gate);
    else
        join_libraries(out, e->gate, libraries);
}

static bool belongs_to_queue(const char *entry)
{
    const char *devices = value_if_named(entry, VISIBLE_ENV);
    if (devices) /* a cell with a request has the UUIDs of its lease */
        return visible_is_placeholder(devices) || !strncmp(devices, "GPU-", strlen("GPU-"));
    for (size_t i = 0; i < sizeof gate_defaults / sizeof *gate_defaults; i++)
        if (value_if_named(entry, gate_defaults[i].name))
            return true;
    return !strncmp(entry, VARIABLE_PREFIX, strlen(VARIABLE_PREFIX));
}

void child_environment_build(const struct child_environment *e, char **space)
{
    char *preload = (char *)(space + count_slots(e));
    write_preload(e, preload);
    *space++ = preload;
    for (char *const *entry = e->given; entry && *entry; entry++)
        if (!value_if_named(*entry, PRELOAD_ENV))
            *space++ = *entry;
    if (!find_value(e->given, GATE_ENV_SOCKET)) {
        for (char *const *entry = e->parent; entry && *entry; entry++)
            if (belongs_to_queue(*entry) && !find_value(e->given, *entry))
                *space++ = *entry;
    }
    *space = NULL;
}
