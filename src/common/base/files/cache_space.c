#include "base/files/cache_space.h"

#include <dirent.h>
#include <libgen.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/number.h"

#define NUMBER_MAX 32
#define CACHE_BYTES_MAX ((int64_t)1 << 48)

static uint64_t read_size(const char *folder, const char *name)
{
    autofree char *path = xasprintf("%s/%s", folder, name);
    autobuf struct buf text = BUF_INIT(NUMBER_MAX);
    int64_t bytes;
    if (fs_read_path(path, NUMBER_MAX, &text, NULL) < 0 || !text.len ||
        number_decimal(text.data, text.len, 1, CACHE_BYTES_MAX, &bytes) < 0)
        return 0;
    return (uint64_t)bytes;
}

static uint64_t recorded_size(const char *cache)
{
    return read_size(cache, "local/bytes");
}

static uint64_t file_size(const char *path)
{
    struct stat st;
    if (stat(path, &st) < 0)
        return 0;
    return (uint64_t)st.st_size;
}

static uint64_t sum_entries(const char *parent, const char *name,
                            uint64_t (*size_of)(const char *path))
{
    autofree char *folder = xasprintf("%s/%s", parent, name);
    uint64_t total = 0;
    DIR *dir = opendir(folder);
    if (!dir)
        return 0;
    for (const struct dirent *entry; (entry = readdir(dir));) {
        autofree char *path = xasprintf("%s/%s", folder, entry->d_name);
        if (*entry->d_name != '.')
            total += size_of(path);
    }
    closedir(dir);
    return total;
}

uint64_t cache_space_used(const char *data)
{
    return sum_entries(data, "repeat", recorded_size);
}

static uint64_t undo_size_of_cell(const char *folder)
{
    return read_size(folder, ".bytes");
}

static uint64_t undo_size_of_lineage(const char *folder)
{
    return sum_entries(folder, ".", undo_size_of_cell);
}

uint64_t cache_space_undo_used(const char *data)
{
    return sum_entries(data, "undo", undo_size_of_lineage);
}

struct cache_limits cache_space_limits(const char *data, const char *cache, int64_t setting)
{
    /* DATA/repeat may be a link into the mirror (base/config/data_folder.c). */
    autofree char *link = xasprintf("%s/repeat", data), *real = realpath(link, NULL);
    const char *home = real ? dirname(real) : data;
    uint64_t state =
        sum_entries(home, "store/packs", file_size) + sum_entries(home, "mirror", file_size);
    struct space space = space_measure(home, state);
    space.caches = cache_space_used(data);
    struct allowance a = space_allowance(&space, setting);
    uint64_t others = space_left(space.caches, recorded_size(cache));
    return (struct cache_limits){.spare = space_left(a.cache_budget / 2, others),
                                 .budget = space_left(a.cache_budget, others),
                                 .ceiling = space_left(a.cache_ceiling, others)};
}
