#include "proc/host_memory.h"

#include <string.h>

#include "base/alloc.h"
#include "base/fs.h"

#define FILE_MAX 65536
#define RESERVE_DIVISOR 10

static const struct hierarchy {
    const char *marker, *mount, *limit, *usage, *reclaimable;
} hierarchies[] = {
    {"0::", "", "memory.max", "memory.current", "\ninactive_file "},
    {":memory:", "/memory", "memory.limit_in_bytes", "memory.usage_in_bytes",
     "\ntotal_inactive_file "},
};

/* The number after `key`; 0 if the file or the number is missing, as for the limit "max". */
static int64_t read_counter(const char *folder, const char *file, const char *key)
{
    autofree char *path = xasprintf("%s/%s", folder, file);
    autobuf struct buf text = BUF_INIT(FILE_MAX);
    const char *at =
        fs_read_path(path, FILE_MAX, &text, NULL) < 0 ? NULL : strstr(buf_str(&text), key);
    return at ? strtoll(at + strlen(key), NULL, 10) : 0;
}

static int64_t limit_by_cgroups(const char *root, const struct hierarchy *h, const char *membership,
                                int64_t available)
{
    const char *group = strstr(membership, h->marker);
    if (!group)
        return available;
    group += strlen(h->marker);
    autofree char *path = xstrndup(group, strcspn(group, "\n"));
    for (char *end = path + strlen(path); end; end = strrchr(path, '/')) {
        *end = '\0';
        autofree char *folder = xasprintf("%s/sys/fs/cgroup%s%s", root, h->mount, path);
        int64_t limit = read_counter(folder, h->limit, "");
        int64_t used = read_counter(folder, h->usage, "") -
                       read_counter(folder, "memory.stat", h->reclaimable);
        int64_t left = limit - limit / RESERVE_DIVISOR - used;
        if (limit > 0 && left < available)
            available = left;
    }
    return available;
}

uint64_t host_memory_available(const char *root, pid_t pid)
{
    int64_t available = 1024 * (read_counter(root, "proc/meminfo", "MemAvailable:") -
                                read_counter(root, "proc/meminfo", "MemTotal:") / RESERVE_DIVISOR);
    autofree char *path = xasprintf("%s/proc/%d/cgroup", root, (int)pid);
    autobuf struct buf membership = BUF_INIT(FILE_MAX);
    if (fs_read_path(path, FILE_MAX, &membership, NULL) == 0)
        for (size_t i = 0; i < COUNTOF(hierarchies); i++)
            available = limit_by_cgroups(root, &hierarchies[i], buf_str(&membership), available);
    return available > 0 ? (uint64_t)available : 0;
}
