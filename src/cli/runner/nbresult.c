#include "cli/runner/nbresult.h"

#include <stdio.h>
#include <string.h>

#include "base/alloc.h"

/* The path is passed in hexadecimal, because it may hold any bytes. */
static char *call(const char *function, const char *out, const char *arguments)
{
    size_t length = strlen(out);
    autofree char *hex = xcalloc(length + 1, 2);
    for (size_t i = 0; i < length; i++)
        snprintf(hex + 2 * i, 3, "%02x", (unsigned char)out[i]);
    return xasprintf("__import__('reitos.script.results.of_notebook', fromlist=['_'])"
                     ".%s(__import__('os').fsdecode(b''.fromhex('%s'))%s)",
                     function, hex, arguments);
}

char *nbresult_begin_code(const char *out, bool allows_errors, bool is_lost)
{
    autofree char *arguments =
        xasprintf(", %s, %s", allows_errors ? "True" : "False", is_lost ? "True" : "False");
    return call("begin", out, arguments);
}

char *nbresult_finish_code(const char *out)
{
    return call("finish", out, "");
}

int nbresult_exit_code(const char *exception)
{
    if (!strcmp(exception, "ResultReturned"))
        return 0;
    return strcmp(exception, "ResultRefused") ? -1 : 2;
}
