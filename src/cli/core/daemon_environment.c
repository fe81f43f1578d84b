#include "cli/core/daemon_environment.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"

char **daemon_environment(void)
{
    size_t count = 0, kept = 0;
    while (environ[count])
        count++;
    char **envp = xcalloc(count + 1, sizeof *envp);
    for (size_t i = 0; i < count; i++)
        if (strncmp(environ[i], "JUPYTERHUB_", 11) != 0 && strncmp(environ[i], "JPY_", 4) != 0)
            envp[kept++] = environ[i];
    return envp;
}
