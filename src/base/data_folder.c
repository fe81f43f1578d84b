#include "base/data_folder.h"

#include <errno.h>
#include <libgen.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/crypto.h"
#include "base/fs.h"

#define NAME_ATTEMPTS 10 /* while other users have taken the name */

const char *data_folder_network_type(const char *path)
{
    autofree char *copy = xstrdup(path);
    char *folder = copy;
    while (access(folder, F_OK) < 0 && errno == ENOENT && strcmp(folder, ".") != 0)
        folder = dirname(folder);
    return fs_network_type(folder);
}

/* Anyone can create this name first, as a folder of their own or as a link. */
static int claim_folder(const char *path, struct err *e)
{
    struct stat st;
    if ((mkdir(path, 0700) < 0 && errno != EEXIST) || lstat(path, &st) < 0)
        return err_errno(e, errno, "%s", path);
    if (!S_ISDIR(st.st_mode) || st.st_uid != geteuid() || (st.st_mode & 0077))
        return err_set(e, ERR_EXISTS, "%s is not a private folder of this user", path);
    return 0;
}

static int private_folder(const char *parent, char **ret, struct err *e)
{
    struct stat st;
    if (stat(parent, &st) < 0)
        return err_errno(e, errno, "%s", parent);
    if (fs_network_type(parent))
        return err_set(e, ERR_CONFIG, "%s is on a network file system", parent);
    if ((st.st_mode & S_IWOTH) && !(st.st_mode & S_ISVTX))
        return err_set(e, ERR_CONFIG, "other users can replace folders in %s", parent);
    int rc = ERR_EXISTS;
    for (int i = 0; i < NAME_ATTEMPTS && rc == ERR_EXISTS; i++) {
        autofree char *path = i ? xasprintf("%s/reitos-%u.%d", parent, geteuid(), i)
                                : xasprintf("%s/reitos-%u", parent, geteuid());
        rc = claim_folder(path, e);
        if (rc == 0)
            *ret = STEAL(path);
    }
    return rc;
}

/* Caches and keys that are written by rename stay on the shared folder, as they would without a
 * mirror, and those of an earlier release remain in use. */
static void link_shared_entries(const char *data, const char *shared)
{
    static const char *const names[] = {"repeat", "cluster", "carbon.csv"};
    for (size_t i = 0; i < COUNTOF(names); i++) {
        autofree char *target = xasprintf("%s/%s", shared, names[i]);
        autofree char *link = xasprintf("%s/%s", data, names[i]);
        if (access(target, F_OK) == 0)
            IGNORE_RESULT(symlink(target, link)); /* a local entry takes precedence */
    }
}

int data_folder_scratch(const char *scratch, const char *shared, char **ret, struct err *e)
{
    /* Not $TMPDIR: it differs between a job, a terminal and an editor on one machine. */
    static const char *const usual[] = {"/var/tmp", "/tmp"};
    autofree char *parent = NULL;
    struct err why = {0};
    int rc = *scratch ? private_folder(scratch, &parent, &why) : ERR_NOT_FOUND;
    for (size_t i = 0; !*scratch && i < COUNTOF(usual) && rc < 0; i++)
        rc = private_folder(usual[i], &parent, &why);
    if (rc < 0)
        return err_set(e, ERR_CONFIG,
                       "%s is on a network file system, and no local folder can stand in for it "
                       "(%s); set REITOS_SCRATCH to a folder on a local disk",
                       shared, why.msg);
    char digest[SHA256_HEX];
    sha256_hex(shared, strlen(shared), digest);
    autofree char *data = xasprintf("%s/%.8s", parent, digest);
    if (mkdir(data, 0700) == 0)
        link_shared_entries(data, shared);
    else if (errno != EEXIST)
        return err_errno(e, errno, "%s", data);
    *ret = STEAL(data);
    return 0;
}

static char *pointer_path(const char *data)
{
    return xasprintf("%s/mirror.path", data);
}

char *data_folder_mirror(const char *data)
{
    autofree char *path = pointer_path(data);
    autobuf struct buf text = BUF_INIT(PATH_MAX);
    if (fs_read_path(path, PATH_MAX, &text, NULL) < 0 || *buf_str(&text) != '/')
        return NULL;
    return buf_steal(&text);
}

int data_folder_remember_mirror(const char *data, const char *mirror, struct err *e)
{
    autofree char *path = pointer_path(data), *known = data_folder_mirror(data);
    if (!strcmp(known ? known : "", mirror))
        return 0;
    if (*mirror)
        return fs_write_path(path, mirror, strlen(mirror), 0600, e);
    return unlink(path) < 0 ? err_errno(e, errno, "%s", path) : 0;
}
