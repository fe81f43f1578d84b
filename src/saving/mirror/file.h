/* The names of a mirror's files, and listings of them.
 * docs/internals/formats.md, "Mirror", specifies them. Pure functions; any thread.
 */
#ifndef REITOS_MIRROR_FILE_H
#define REITOS_MIRROR_FILE_H

#include <stdbool.h>

#include "base/formats/json.h"

#define WRITER_LEN 12
#define FOLDER_NAME_MAX 64
#define FOLDER_FILES_MAX 100000
#define MARK_SUFFIX ".behind"

enum file_kind { FILE_PACK, FILE_MANIFEST, FILE_TEMPORARY, FILE_TRASH };

struct file {
    char name[FOLDER_NAME_MAX];
    enum file_kind kind;
    int64_t stamp; /* microseconds since 1970; increases with each file of a writer */
    char writer[WRITER_LEN + 1];
};

struct listing {
    struct file *files; /* oldest first */
    size_t n;
    json_t *marks; /* the names of those of mirror/backlog.h; NULL: none */
};

/* Returns false if REITOS does not use such a name. */
bool file_parse(const char *name, struct file *ret);
/* `kind` is not FILE_TRASH. */
struct file file_of(enum file_kind kind, int64_t stamp, const char *writer);
/* The name of a pack in the trash of `collector`. */
struct file file_trashed(const struct file *pack, const char *collector);

/* Ignores a name that REITOS does not use. Returns false if the listing is full. */
bool listing_add(struct listing *l, const char *name);
/* Sorts `l` and moves it to *ret, whose contents it frees. */
void listing_finish(struct listing *l, struct listing *ret);
void listing_free(struct listing *l);
const struct file *listing_find(const struct listing *l, const char *name);
#define autolisting __attribute__((cleanup(listing_free)))

#endif
