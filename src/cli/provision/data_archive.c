#include "cli/provision/data_archive.h"

#include <errno.h>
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
#include "meta/etcd_file.h"
#include "meta/meta_file.h"

#define ORIGIN "archive.id"          /* in the data folder: the archive that it continues */
#define CLEAN "archive.same"         /* exists while the archive has all of the folder */
#define IMPORTED "data.tar.imported" /* beside the archive: its ID, once it is mirrored */
#define ID_MAX 64
#define ETCD_FOLDER "cluster/etcd"
#define ETCD_PREFIX "reitos/"
#define ETCD_FILE_MAX ((size_t)8 << 30) /* its quota */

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

static int apply_revision(void *records, struct slice key, struct slice value)
{
    size_t prefix = strlen(ETCD_PREFIX);
    if (key.len <= prefix || memcmp(key.data, ETCD_PREFIX, prefix) != 0)
        return 0;
    autofree char *name = xstrndup((const char *)key.data + prefix, key.len - prefix);
    if (!value.data)
        json_object_del(records, name);
    else if (json_object_set_new_nocheck(records, name,
                                         json_stringn_nocheck(value.data, value.len)) < 0)
        return ERR_MEMORY;
    return 0;
}

static int write_records(const char *data, json_t *records, struct err *e)
{
    autofree struct meta_change *changes = xcalloc(json_object_size(records) + 1, sizeof *changes);
    size_t count = 0;
    const char *key;
    json_t *value;
    json_object_foreach(records, key, value)
    {
        changes[count++] = (struct meta_change){key, json_string_value(value),
                                                json_string_length(value), META_ANY};
    }
    autofree char *path = xasprintf("%s/meta.db", data);
    struct meta_file *meta = NULL;
    int64_t rc = meta_file_open(path, &meta, e);
    if (rc == 0)
        rc = meta_file_txn(meta, changes, count, e);
    meta_file_close(meta);
    return rc < 0 ? (int)rc : 0;
}

/* Copies etcd's records to meta.db. Can be repeated until the final rename. */
static int convert_metadata(const char *data, struct err *e)
{
    autofree char *folder = xasprintf("%s/" ETCD_FOLDER, data);
    autofree char *path = xasprintf("%s/member/snap/db", folder);
    autofree char *done = xasprintf("%s.%lld", folder, (long long)sys.wall_us());
    autobuf struct buf file = BUF_INIT(ETCD_FILE_MAX);
    autojson json_t *records = json_object();
    int rc = fs_read_path(path, file.max, &file, e);
    if (rc < 0)
        return rc;
    rc = etcd_file_read((struct slice){buf_str(&file), file.len}, apply_revision, records);
    if (rc < 0)
        return err_set(e, rc, "%s is damaged", path);
    rc = write_records(data, records, e);
    if (rc == 0 && rename(folder, done) < 0)
        return err_errno(e, errno, "%s", folder);
    return rc;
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
    if (rc == 0)
        rc = convert_metadata(copy, e);
    if (rc < 0)
        return err_wrap(e, "cannot restore %s (move it away to start with this host's state)",
                        archive);
    rc = cluster_write_file(copy, ORIGIN, id, e);
    if (rc == 0)
        rc = discard_or_move_aside(data, e);
    return rc == 0 && rename(copy, data) < 0 ? err_errno(e, errno, "%s", data) : rc;
}

static bool has_id(const char *folder, const char *name, const char *id)
{
    autofree char *path = xasprintf("%s/%s", folder, name);
    autobuf struct buf text = BUF_INIT(ID_MAX);
    return fs_read_path(path, ID_MAX, &text, NULL) == 0 && strcmp(buf_str(&text), id) == 0;
}

int data_archive_import(const char *dir, const char *data, bool *ret_pending, struct err *e)
{
    char id[ID_MAX];
    autofree char *archive = xasprintf("%s/data.tar", dir), *clean = xasprintf("%s/" CLEAN, data);
    int rc = identify(archive, id, e);
    if (rc < 0)
        return rc;
    bool is_pending = *id && !has_id(dir, IMPORTED, id), has_etcd = has_entry(data, ETCD_FOLDER);
    if (is_pending && !has_id(data, ORIGIN, id))
        rc = extract(archive, id, data, e);
    else if (has_etcd && !is_pending && has_entry(dir, IMPORTED)) /* by another host */
        rc = discard_or_move_aside(data, e);
    else if (has_etcd)
        rc = convert_metadata(data, e);
    if (rc < 0)
        return rc;
    if (unlink(clean) < 0 && errno != ENOENT)
        return err_errno(e, errno, "%s", clean);
    *ret_pending = is_pending;
    return fs_mkdirs(data, 0700, e);
}

int data_archive_finish(const char *dir, struct err *e)
{
    char id[ID_MAX];
    autofree char *archive = xasprintf("%s/data.tar", dir);
    int rc = identify(archive, id, e);
    if (rc == 0)
        rc = cluster_write_file(dir, IMPORTED, id, e);
    if (rc == 0)
        log_info("the archive is imported and can be deleted", "archive", archive, NULL);
    return rc;
}
