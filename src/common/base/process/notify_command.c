#include "base/process/notify_command.h"

#include <stdbool.h>
#include <string.h>

#include "base/alloc.h"
#include "base/log.h"
#include "base/process/detach.h"

#define DETAIL_MAX 1000 /* bytes */
#define SCRIPT "cd; timeout -k 5 60 /bin/sh -c \"$0\" || echo \"notify-command: exit code $?\" >&2"

json_t *notify_command_detail(const char *text)
{
    size_t length = strnlen(text, DETAIL_MAX);
    while (length && (text[length] & 0xc0) == 0x80) /* inside a character */
        length--;
    return json_stringn(text, length);
}

/* Returns a heap array of heap strings, which ends with NULL. */
static char **merge_environment(char *const *envp, json_t *details)
{
    size_t inherited = 0, n = 0;
    while (envp[inherited])
        inherited++;
    char **merged = xcalloc(inherited + json_object_size(details) + 1, sizeof *merged);
    for (size_t i = 0; i < inherited; i++) {
        autofree char *variable = xstrndup(envp[i], strcspn(envp[i], "="));
        bool is_token =
            !strcmp(variable, "REITOS_TOKEN") || !strcmp(variable, "REITOS_CARBON_TOKEN");
        if (!is_token && !json_object_get(details, variable))
            merged[n++] = xstrdup(envp[i]);
    }
    const char *name;
    json_t *value;
    json_object_foreach(details, name, value)
    {
        merged[n++] = xasprintf("%s=%s", name, json_string_value(value));
    }
    return merged;
}

void notify_command_start(const char *command, const char *data, char *const *envp, json_t *details)
{
    autofree char *log = xasprintf("%s/run/notify.log", data);
    autofree char **merged = merge_environment(envp, details);
    const char *argv[] = {"/bin/sh", "-c", SCRIPT, command, NULL};
    struct err e = {0};
    size_t offset;
    autofd int exited = detach_spawn((char *const *)argv, merged, log, &offset, &e);
    for (char **entry = merged; *entry; entry++)
        free(*entry);
    if (exited < 0)
        log_warn("cannot run --notify-command", "reason", e.msg, NULL);
}
