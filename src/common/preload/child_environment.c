#include "preload/child_environment.h"

#include <string.h>

static size_t count_entries(char *const *env)
{
    size_t count = 0;
    while (env && env[count])
        count++;
    return count;
}

static bool is_named(const char *entry, const char *name)
{
    size_t length = strcspn(name, "=");
    return !strncmp(entry, name, length) && entry[length] == '=';
}

char *child_environment_find(char *const *env, const char *name)
{
    for (size_t i = count_entries(env); i > 0; i--)
        if (is_named(env[i - 1], name))
            return env[i - 1];
    return NULL;
}

char *child_environment_value(char *const *env, const char *name)
{
    static char empty[1];
    char *entry = child_environment_find(env, name);
    return entry ? strchr(entry, '=') + 1 : empty;
}

/* Counts LD_PRELOAD and the final NULL too. */
static size_t count_slots(const struct child_environment *e)
{
    return count_entries(e->given) + count_entries(e->offered) + 2;
}

size_t child_environment_size(const struct child_environment *e)
{
    const char *libraries = child_environment_value(e->given, PRELOAD_ENV);
    size_t text = sizeof(PRELOAD_ENV "=:") + strlen(e->library) + strlen(libraries);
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
    const char *libraries = child_environment_value(e->given, PRELOAD_ENV);
    if (strstr(libraries, basename(e->library)))
        join_libraries(out, libraries, "");
    else if (strstr(libraries, "libasan") || strstr(libraries, "libclang_rt.asan"))
        join_libraries(out, libraries, e->library);
    else
        join_libraries(out, e->library, libraries);
}

/* LD_PRELOAD is last, because a library may remove it. The others then still follow the arguments
 * in memory without a gap, which setproctitle relies on. */
char **child_environment_build(const struct child_environment *e, char **space)
{
    char *preload = (char *)(space + count_slots(e));
    write_preload(e, preload);
    for (char *const *entry = e->given; entry && *entry; entry++)
        if (!is_named(*entry, PRELOAD_ENV))
            *space++ = *entry;
    char **added = space;
    for (char *const *entry = e->offered; entry && *entry; entry++)
        if ((!e->is_needed || e->is_needed(*entry)) && !child_environment_find(e->given, *entry))
            *space++ = *entry;
    *space++ = preload;
    *space = NULL;
    return added;
}
