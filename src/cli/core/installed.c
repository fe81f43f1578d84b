#include "cli/core/installed.h"

#include <errno.h>
#include <string.h>

#include "base/alloc.h"

int installed_find(const char *name, char **ret, struct err *e)
{
    autofree char *folder = realpath("/proc/self/exe", NULL);
    if (!folder)
        return err_errno(e, errno, "cannot locate this program");
    *strrchr(folder, '/') = 0;
    autofree char *built = xasprintf("%s/%s", folder, name);
    autofree char *installed = xasprintf("%s/../lib/reitos/%s", folder, name);
    char *path = realpath(access(built, R_OK) == 0 ? built : installed, NULL);
    if (!path)
        return err_set(e, ERR_UNAVAILABLE, "cannot find %s; reinstall REITOS", name);
    *ret = path;
    return 0;
}
