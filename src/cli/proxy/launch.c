#include "cli/proxy/launch.h"

#include <string.h>

#include "base/alloc.h"

#define UUID_LENGTH 36

static const char *skip_prefix(const char *text, const char *prefix)
{
    size_t length = strlen(prefix);
    return strncmp(text, prefix, length) == 0 ? text + length : NULL;
}

char *launch_kernel_id(const char *connection_file)
{
    const char *id = skip_prefix(basename(connection_file), "kernel-");
    if (!id || strspn(id, "0123456789abcdef-") != UUID_LENGTH ||
        strcmp(id + UUID_LENGTH, ".json") != 0)
        return NULL;
    return xstrndup(id, UUID_LENGTH);
}

char *launch_vscode_file(const char *argument)
{
    const char *path = skip_prefix(argument, "--f=");
    if (!path)
        return NULL;
    size_t length = strlen(path);
    if (length >= 2 && path[0] == '"' && path[length - 1] == '"')
        return xstrndup(path + 1, length - 2);
    return xstrdup(path);
}

/* VS Code doubles backslashes and escapes nothing else. */
static char *unescape_path(const char *text, size_t length)
{
    char *path = xcalloc(length + 1, 1);
    for (size_t from = 0, to = 0; from < length; from++) {
        from += text[from] == '\\' && from + 1 < length;
        path[to++] = text[from];
    }
    return path;
}

char *launch_vscode_notebook(const char *code)
{
    for (const char *line = code; *line; line += strspn(line, "\r\n")) {
        const char *path = skip_prefix(line, "__vsc_ipynb_file__ = \"");
        line += strcspn(line, "\r\n");
        if (path && *path == '/' && line[-1] == '"')
            return unescape_path(path, (size_t)(line - path) - 1);
    }
    return NULL;
}
