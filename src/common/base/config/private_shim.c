#include "base/config/private_shim.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/un.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/sys.h"

#define LONGEST_SOCKET "/jobs/XXXXXX/run/k/123456789012-1"
#define STARTING_S 600 /* a younger folder may belong to a shim that has not taken its lock yet */

json_t *private_shim_list(const char *data)
{
    autofree char *parent = xasprintf("%s/jobs", data);
    json_t *paths = json_array();
    DIR *dir = opendir(parent);
    if (!dir)
        return paths;
    for (const struct dirent *entry; (entry = readdir(dir));)
        if (entry->d_name[0] != '.')
            json_array_append_new(paths, json_sprintf("%s/%s", parent, entry->d_name));
    closedir(dir);
    return paths;
}

/* Only for a shim that has had time to start: the test could keep another from its lock. */
static bool has_exited(const char *runtime)
{
    autofree char *path = xasprintf("%s/run/shim.lock", runtime);
    autofd int lock = open(path, O_RDWR | O_CLOEXEC);
    return lock < 0 ? errno == ENOENT : flock(lock, LOCK_SH | LOCK_NB) == 0;
}

bool private_shim_has_kernel(const char *data, const char *id)
{
    autojson json_t *paths = private_shim_list(data);
    json_foreach_item(path, paths) {
        const char *runtime = json_string_value(path);
        autofree char *folder = xasprintf("%s/kernels/%s", runtime, id);
        if (access(folder, F_OK) == 0)
            return !has_exited(runtime);
    }
    return false;
}

static bool is_abandoned(const char *runtime)
{
    struct stat st;
    if (stat(runtime, &st) < 0 || sys.wall_us() / 1000000 - st.st_mtime < STARTING_S)
        return false;
    return has_exited(runtime);
}

static void remove_abandoned(const char *data)
{
    autofree char *parent = xasprintf("%s/jobs", data);
    autojson json_t *paths = private_shim_list(data);
    struct fs_root root;
    if (fs_root_open(parent, &root, NULL) < 0)
        return; /* creating the new folder reports it */
    json_foreach_item(item, paths) {
        const char *path = json_string_value(item);
        struct err e = {0};
        if (is_abandoned(path) && fs_remove_tree(&root, basename(path), &e) < 0 &&
            e.code != ERR_NOT_FOUND)
            log_warn("cannot remove the folder of an earlier run", "reason", e.msg, NULL);
    }
    fs_root_close(&root);
}

int private_shim_create(const char *data, char **ret, struct err *e)
{
    autofree char *parent = xasprintf("%s/jobs", data);
    int rc = fs_mkdirs(parent, 0700, e);
    if (rc < 0)
        return rc;
    autofree char *real = realpath(data, NULL);
    if (!real)
        return err_errno(e, errno, "%s", data);
    if (strlen(real) + sizeof LONGEST_SOCKET > sizeof((struct sockaddr_un *)NULL)->sun_path)
        return err_set(e, ERR_TOO_LARGE, "%s: path too long for a socket", data);
    remove_abandoned(real);
    autofree char *runtime = xasprintf("%s/jobs/XXXXXX", real);
    if (!mkdtemp(runtime))
        return err_errno(e, errno, "%s", parent);
    *ret = STEAL(runtime);
    return 0;
}
