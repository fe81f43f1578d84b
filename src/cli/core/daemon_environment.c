#include "cli/core/daemon_environment.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"

char **daemon_environment(void)
{
    size_t count = 0, kept = 0;
    while (environ[count])
        count++;
    char **envp = xcalloc(count + 1, sizeof *envp);
    for (size_t i = 0; i < count; i++)
        if (!text_starts_with(environ[i], "JUPYTERHUB_") && !text_starts_with(environ[i], "JPY_"))
            envp[kept++] = environ[i];
    return envp;
}
