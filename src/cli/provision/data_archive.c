#include "cli/provision/data_archive.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/process/child.h"
#include "base/sys.h"
#include "cli/provision/cluster_files.h"

#define ORIGIN "archive.id"  /* in the data folder: the archive that it continues */
#define CLEAN "archive.same" /* exists while the archive has all of the folder */
#define ID_MAX 64

/* "" if there is no archive. */
static int identify(const char *archive, char id[ID_MAX], struct err *e)
{
    struct stat st;
    id[0] = '\0';
    if (stat(archive, &st) < 0)
        return errno == ENOENT ? 0 : err_errno(e, errno, "%s", archive);
    snprintf(id, ID_MAX, "%lld %lld", (long long)st.st_mtime, (long long)st.st_size);
    return 0;
}

static int run(const char *const *argv, struct err *e)
{
    int status = 0;
    autobuf struct buf output = BUF_INIT(BUF_DEFAULT_MAX);
    struct child child = {.argv = argv,
                          .input = "/dev/null",
                          .output = &output,
                          .merge_errors = true,
                          .timeout_s = CHILD_NO_DEADLINE};
    int rc = child_run(&child, &status, e);
    if (rc == 0 && status)
        return err_set(e, ERR_IO, "%s failed: %.*s", argv[0], (int)strcspn(buf_str(&output), "\n"),
                       buf_str(&output));
    return rc;
}

static int remove_tree(const char *path, struct err *e)
{
    return run((const char *[]){"rm", "-rf", "--", path, NULL}, e);
}

static bool has_entry(const char *folder, const char *name)
{
    autofree char *path = xasprintf("%s/%s", folder, name);
    return access(path, F_OK) == 0;
}

static int discard_or_move_aside(const char *data, struct err *e)
{
    if (rmdir(data) == 0 || errno == ENOENT)
        return 0;
    if (has_entry(data, CLEAN))
        return remove_tree(data, e);
    autofree char *aside = xasprintf("%s.%lld", data, (long long)(sys.wall_us() / 1000000));
    if (rename(data, aside) < 0)
        return err_errno(e, errno, "%s", aside);
    log_warn(
        "another host has used this cluster since its server was killed here; keeping the old data",
        "folder", aside, NULL);
    return 0;
}

/* The data folder is replaced only by a complete copy, because the archive may be damaged. */
static int extract(const char *archive, const char *id, const char *data, struct err *e)
{
    autofree char *copy = xasprintf("%s.new", data);
    log_info("restoring saved state", "archive", archive, NULL);
    int rc = remove_tree(copy, e);
    if (rc == 0)
        rc = fs_mkdirs(copy, 0700, e);
    if (rc == 0)
        rc = run((const char *[]){"tar", "-xf", archive, "-C", copy, NULL}, e);
    if (rc == 0 && !has_entry(copy, "cluster/etcd"))
        rc = err_set(e, ERR_PARSE, "it has no metadata");
    if (rc < 0)
        return err_wrap(e, "cannot restore %s (move it away to start with this host's state)",
                        archive);
    rc = cluster_write_file(copy, ORIGIN, id, e);
    if (rc == 0)
        rc = discard_or_move_aside(data, e);
    return rc == 0 && rename(copy, data) < 0 ? err_errno(e, errno, "%s", data) : rc;
}

int data_archive_restore(const char *dir, const char *data, struct err *e)
{
    char id[ID_MAX];
    autofree char *archive = xasprintf("%s/data.tar", dir);
    autofree char *origin = xasprintf("%s/" ORIGIN, data), *clean = xasprintf("%s/" CLEAN, data);
    autobuf struct buf known = BUF_INIT(ID_MAX);
    int rc = identify(archive, id, e);
    bool current = fs_read_path(origin, ID_MAX, &known, NULL) == 0 && !strcmp(buf_str(&known), id);
    if (rc == 0 && *id && !current)
        rc = extract(archive, id, data, e);
    if (rc == 0 && unlink(clean) < 0 && errno != ENOENT)
        return err_errno(e, errno, "%s", clean);
    return rc;
}

static int write_archive(const char *data, const char *path, struct err *e)
{
    autofd int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return err_errno(e, errno, "%s", path);
    int rc = run((const char *[]){"tar", "-cSf", path, "-C", data, "--anchored", "--exclude=./run",
                                  "--exclude=./nodes", "--exclude=./reserve",
                                  "--exclude=./archive.*", ".", NULL},
                 e);
    return rc == 0 && fsync(fd) < 0 ? err_errno(e, errno, "%s", path) : rc;
}

int data_archive_save(const char *dir, const char *data, struct err *e)
{
    char id[ID_MAX];
    autofree char *archive = xasprintf("%s/data.tar", dir), *partial = xasprintf("%s.new", archive);
    log_info("archiving saved state", "archive", archive, NULL);
    int rc = write_archive(data, partial, e);
    if (rc == 0 && rename(partial, archive) < 0)
        rc = err_errno(e, errno, "%s", archive);
    if (rc < 0) {
        unlink(partial);
        return err_wrap(e, "saved state remains only in %s on this host", data);
    }
    rc = identify(archive, id, e);
    if (rc == 0)
        rc = cluster_write_file(data, ORIGIN, id, e);
    return rc < 0 ? rc : cluster_write_file(data, CLEAN, "", e);
}
