#include "wire/vscode.h"

#include <ctype.h>
#include <limits.h>
#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define VARIABLE "__vsc_ipynb_file__"
#define ASSIGNMENT VARIABLE " = \""

/* VS Code doubles backslashes and escapes nothing else. */
static char *unescape_path(const char *text, size_t length)
{
    char *path = xcalloc(length + 2, 1);
    path[0] = '/';
    for (size_t from = *text == '/', to = 1; from < length; from++) {
        from += text[from] == '\\' && from + 1 < length;
        path[to++] = text[from];
    }
    return path;
}

char *vscode_notebook_in_code(const char *code)
{
    for (const char *end = code; *end; end += strspn(end, "\r\n")) {
        const char *line = end;
        end += strcspn(end, "\r\n");
        if (!text_starts_with(line, ASSIGNMENT))
            continue;
        const char *path = line + strlen(ASSIGNMENT);
        bool is_absolute = *path == '/' || (isalpha((unsigned char)*path) && path[1] == ':');
        if (is_absolute && end[-1] == '"' && end - path < PATH_MAX)
            return unescape_path(path, (size_t)(end - path) - 1);
    }
    return NULL;
}

char *vscode_notebook(struct jmsg *request)
{
    const struct slice *text = &request->parts[JPART_CONTENT];
    autojson json_t *content = NULL;
    if (!jmsg_is(request, "execute_request") ||
        !memmem(text->data, text->len, VARIABLE, strlen(VARIABLE)) || vscode_is_cell(request) ||
        jmsg_json(request, JPART_CONTENT, &content, NULL) < 0)
        return NULL;
    return vscode_notebook_in_code(json_get_str(content, "code", ""));
}

bool vscode_is_cell(struct jmsg *request)
{
    autojson json_t *content = NULL;
    return jmsg_is(request, "execute_request") &&
           jmsg_json(request, JPART_CONTENT, &content, NULL) >= 0 &&
           json_get_bool(content, "store_history", 1) && !json_get_bool(content, "silent", 0);
}
