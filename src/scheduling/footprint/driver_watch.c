#include "footprint/driver_watch.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"

#define STATUS_MAX 65536
#define LIBRARIES_FIELD "\nVmLib:"

/* Returns the KiB of code in the process's libraries, or 0 if Linux does not report them. */
static uint64_t read_library_size(pid_t pid)
{
    autofree char *path = xasprintf("/proc/%d/status", (int)pid);
    autobuf struct buf text = BUF_INIT(STATUS_MAX);
    if (fs_read_path(path, text.max, &text, NULL) < 0)
        return 0;
    const char *field = strstr(buf_str(&text), LIBRARIES_FIELD);
    return field ? strtoull(field + strlen(LIBRARIES_FIELD), NULL, 10) : 0;
}

static bool may_have_driver(pid_t pid)
{
    autofree char *path = xasprintf("/proc/%d/maps", (int)pid);
    FILE *maps = fopen(path, "re");
    if (!maps)
        return errno == EACCES; /* as for a process that is not dumpable */
    autofree char *line = NULL;
    size_t capacity = 0;
    bool found = false;
    while (!found && getline(&line, &capacity, maps) > 0)
        found = strstr(line, "/libcuda.so") != NULL;
    fclose(maps);
    return found;
}

void driver_watch_update(struct driver_watch *w, const struct tree_meter *tree)
{
    if (w->user && tree_meter_has(tree, w->user))
        return;
    w->user = 0;
    /* A process can have thousands of mappings, so they are read only after a change. */
    uint64_t fingerprint = 0;
    for (size_t i = 0; i < tree->count; i++)
        fingerprint += (uint64_t)tree->members[i] * read_library_size(tree->members[i]);
    if (fingerprint && fingerprint == w->fingerprint)
        return;
    w->fingerprint = fingerprint;
    for (size_t i = 0; i < tree->count && !w->user; i++)
        if (may_have_driver(tree->members[i]))
            w->user = tree->members[i];
}
