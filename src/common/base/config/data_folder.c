#include "base/config/data_folder.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "base/crypto.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/sys.h"

#define NAME_ATTEMPTS 10 /* while other users have taken the name */
#define JOBS_MAX 256     /* of one user on one machine */
#define JOB_ID_MAX 128

char *data_folder_existing_ancestor(const char *path)
{
    autofree char *copy = xstrdup(path);
    char *folder = copy;
    while (access(folder, F_OK) < 0 && errno == ENOENT && strcmp(folder, ".") != 0)
        folder = dirname(folder);
    return xstrdup(folder);
}

static int check_parent(const char *parent, struct err *e)
{
    struct stat st;
    if (stat(parent, &st) < 0)
        return err_errno(e, errno, "%s", parent);
    autofree char *own = xasprintf("%s/reitos-%u", parent, geteuid()); /* a prolog may create it */
    if (access(own, W_OK) < 0 && access(parent, W_OK) < 0)
        return err_errno(e, errno, "%s", parent);
    if (!fs_is_local(parent))
        return err_set(e, ERR_CONFIG, "%s is not on a file system that is known to be local",
                       parent);
    if ((st.st_mode & S_IWOTH) && !(st.st_mode & S_ISVTX))
        return err_set(e, ERR_CONFIG, "other users can replace folders in %s", parent);
    return 0;
}

int data_folder_local_disk(const char *scratch, bool is_temporary, const char **ret, struct err *e)
{
    /* $TMPDIR differs between a job, a terminal and an editor, so a lasting folder avoids it. */
    const char *temporary[] = {sys.env("TMPDIR"), scratch, "/tmp", "/var/tmp"};
    const char *lasting[] = {scratch, "/var/tmp", "/tmp", sys.env("TMPDIR")};
    const char **candidates = is_temporary ? temporary : lasting;
    struct err why = {0};
    for (size_t i = 0; i < COUNTOF(lasting); i++) {
        if (!candidates[i] || !*candidates[i])
            continue;
        if (check_parent(candidates[i], &why) == 0) {
            *ret = candidates[i];
            return 0;
        }
        if (candidates[i] == scratch) /* the user's choice is not replaced silently */
            break;
    }
    return err_set(e, ERR_CONFIG,
                   "no local folder for data (%s); set REITOS_SCRATCH to a folder on a local disk",
                   why.msg);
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

static int create_folder(const char *data, const char *shared, struct err *e)
{
    if (mkdir(data, 0700) == 0)
        link_shared_entries(data, shared);
    else if (errno != EEXIST)
        return err_errno(e, errno, "%s", data);
    return 0;
}

int data_folder_scratch(const char *scratch, const char *shared, char **ret, struct err *e)
{
    const char *disk = "";
    autofree char *parent = NULL;
    int rc = data_folder_local_disk(scratch, false, &disk, e);
    if (rc == 0)
        rc = private_folder(disk, &parent, e);
    if (rc < 0)
        return rc;
    char digest[SHA256_HEX];
    sha256_hex(shared, strlen(shared), digest);
    autofree char *data = xasprintf("%s/%.8s", parent, digest);
    rc = create_folder(data, shared, e);
    if (rc == 0)
        *ret = STEAL(data);
    return rc;
}

/* ---- several jobs on one machine ---- */

const char *data_folder_job(void)
{
    static const char *const variables[] = {"SLURM_JOB_ID", "PBS_JOBID", "LSB_JOBID"};
    for (size_t i = 0; i < COUNTOF(variables); i++)
        if (sys.env(variables[i]))
            return sys.env(variables[i]);
    return NULL;
}

static bool belongs_to(const char *data, const char *job)
{
    autofree char *path = xasprintf("%s/job", data);
    autobuf struct buf text = BUF_INIT(JOB_ID_MAX);
    return fs_read_path(path, JOB_ID_MAX, &text, NULL) == 0 && !strcmp(buf_str(&text), job);
}

/* `job` comes first: testing another lock could make a process that is starting give up. */
static bool is_in_use(const char *data)
{
    static const char *const locks[] = {"job", "run/reitosd.lock", "run/shim.lock", "store/lock"};
    for (size_t i = 0; i < COUNTOF(locks); i++) {
        autofree char *path = xasprintf("%s/%s", data, locks[i]);
        autofd int fd = open(path, O_RDWR | O_CLOEXEC);
        if (fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) < 0)
            return true;
    }
    return false;
}

static char *numbered(const char *first, int n)
{
    return n ? xasprintf("%s.%d", first, n) : xstrdup(first);
}

/* Folders are reused, so that the next job mirrors what the last one could not. Heap, or NULL. */
static char *find_job_folder(const char *first, const char *job)
{
    for (int i = 0; i < JOBS_MAX; i++) {
        autofree char *data = numbered(first, i);
        if (belongs_to(data, job))
            return STEAL(data);
    }
    for (int i = 0; i < JOBS_MAX; i++) {
        autofree char *data = numbered(first, i);
        if (!is_in_use(data))
            return STEAL(data);
    }
    return NULL;
}

static int claim_job_folder(const char *first, const char *shared, const char *job, char **ret,
                            struct err *e)
{
    static int claim_fd = -1; /* held until the process exits */
    autofd int choosing = open(first, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (choosing < 0 || flock(choosing, LOCK_EX) < 0)
        return err_errno(e, errno, "%s", first);
    autofree char *data = find_job_folder(first, job);
    if (!data)
        return err_set(e, ERR_CONFIG,
                       "%d jobs already run on this machine; set --data and --mirror", JOBS_MAX);
    autofree char *path = xasprintf("%s/job", data);
    int rc = create_folder(data, shared, e);
    if (rc == 0 && !belongs_to(data, job))
        rc = fs_write_path(path, job, strlen(job), 0600, e);
    if (rc < 0)
        return rc;
    autofd int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || flock(fd, LOCK_SH) < 0)
        return err_errno(e, errno, "%s", path);
    if (claim_fd >= 0)
        close(claim_fd);
    claim_fd = STEAL_FD(fd);
    *ret = STEAL(data);
    return 0;
}

int data_folder_choose(const char *scratch, const char *usual, bool per_job, char **ret,
                       struct err *e)
{
    autofree char *existing = data_folder_existing_ancestor(usual), *first = NULL;
    struct err why = {0};
    if (access(existing, F_OK) < 0 || fs_is_local(existing))
        return 0;
    int rc = data_folder_scratch(scratch, usual, &first, &why);
    if (rc < 0 && !*scratch && !fs_network_type(existing))
        return 0; /* a sandbox in which no file system is of a known type */
    if (rc < 0)
        return err_set(e, ERR_CONFIG, "%s is on a network file system: %s", usual, why.msg);
    assert(first);
    const char *job = data_folder_job();
    if (per_job && job)
        return claim_job_folder(first, usual, job, ret, e);
    *ret = STEAL(first);
    return 0;
}

/* ---- the mirror ---- */

static char *pointer_path(const char *data)
{
    return xasprintf("%s/mirror.path", data);
}

char *data_folder_mirror(const char *data)
{
    autofree char *path = pointer_path(data);
    autobuf struct buf text = BUF_INIT(PATH_MAX);
    if (fs_read_path(path, PATH_MAX, &text, NULL) < 0)
        return NULL;
    if (*buf_str(&text) != '/' && !bucket_url_has_scheme(buf_str(&text)))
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

/* Whether the folder is where drives are usually mounted, but is on the root file system. */
static bool is_bare_mount_point(const char *folder)
{
    struct stat own, root;
    if (*folder != '/' || !text_is_one_of(folder + 1, strcspn(folder + 1, "/"), "mnt|media"))
        return false;
    return stat(folder, &own) == 0 && stat("/", &root) == 0 && own.st_dev == root.st_dev;
}

int data_folder_check_mounted(const char *mirror, struct err *e)
{
    autofree char *existing = data_folder_existing_ancestor(mirror), *copy = xstrdup(mirror);
    if (!strcmp(existing, mirror) || !fs_is_local(existing))
        return 0;
    if (!strcmp(existing, dirname(copy)) && !is_bare_mount_point(existing))
        return 0;
    return err_set(e, ERR_CONFIG,
                   "%s does not exist, and %s is on this machine's own disk; mount the drive, or "
                   "create the folder to start a mirror there",
                   mirror, existing);
}

bool data_folder_ends_with_container(const char *folder)
{
    const char *setting = sys.env("REITOS_CONTAINER_NOTICE");
    if (setting && !strcmp(setting, "off"))
        return false;
    return fs_is_layered(folder);
}

bool data_folder_needs_container_notice(const char *data)
{
    autofree char *mark = xasprintf("%s/container-notice", data); /* see container_layer.py */
    return data_folder_ends_with_container(data) && access(mark, F_OK) < 0;
}
