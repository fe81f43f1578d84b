#include "device/nvme.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <string.h>

#include "base/alloc.h"
#include "base/fs.h"
#include "base/text.h"

static bool has_serial(const char *folder, const char *serial)
{
    autofree char *path = xasprintf("%s/device/serial", folder);
    autobuf struct buf text = BUF_INIT(4096);
    if (fs_read_path(path, text.max, &text, NULL) < 0)
        return false;
    struct slice found = text_trim((struct slice){buf_str(&text), text.len});
    return found.len == strlen(serial) && !memcmp(found.data, serial, found.len);
}

/* Returns the first of the drive's namespaces that `accept` accepts. */
static char *find_namespace(const char *root, const char *serial, bool (*accept)(const char *))
{
    autofree char *pattern = xasprintf("%s/sys/block/nvme*", root);
    char *found = NULL;
    glob_t folders;
    if (glob(pattern, 0, NULL, &folders) != 0)
        return NULL;
    for (size_t i = 0; i < folders.gl_pathc && !found; i++) {
        autofree char *path = xasprintf("%s/dev%s", root, strrchr(folders.gl_pathv[i], '/'));
        if (has_serial(folders.gl_pathv[i], serial) && accept(path))
            found = STEAL(path);
    }
    globfree(&folders);
    return found;
}

/* The paths of a multipath namespace are listed too, but have no device file. */
static bool has_device_file(const char *path)
{
    return access(path, F_OK) == 0;
}

/* On a block device, O_EXCL fails with EBUSY while the system uses it; see open(2). */
static bool is_claimed(const char *path)
{
    autofd int fd = open(path, O_RDONLY | O_EXCL | O_NONBLOCK | O_CLOEXEC);
    return fd < 0 && errno != ENOENT && errno != ENXIO && errno != ENODEV;
}

char *nvme_find(const char *root, const char *serial)
{
    return find_namespace(root, serial, has_device_file);
}

bool nvme_in_use(const char *root, const char *serial)
{
    autofree char *claimed = find_namespace(root, serial, is_claimed);
    return claimed != NULL;
}
