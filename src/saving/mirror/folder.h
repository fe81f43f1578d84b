/* The files of a mirror: their names, listing, and publication by rename.
 *
 * docs/internals/state-format.md, "Mirror", specifies them. Calls block for as long as the file
 * system does, so only the mirror's own threads make them. No state.
 */
#ifndef REITOS_MIRROR_FOLDER_H
#define REITOS_MIRROR_FOLDER_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/err.h"

#define WRITER_LEN 12
#define FOLDER_NAME_MAX 64
#define FOLDER_FILES_MAX 100000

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
};

/* Returns false if REITOS does not use such a name. */
bool file_parse(const char *name, struct file *ret);
/* `kind` is not FILE_TRASH. */
struct file file_of(enum file_kind kind, int64_t stamp, const char *writer);

int folder_list(const char *folder, struct listing *ret, struct err *e) WARN_UNUSED;
void listing_free(struct listing *l);
const struct file *listing_find(const struct listing *l, const char *name);
#define autolisting __attribute__((cleanup(listing_free)))

/* Whether it is on a FUSE mount that is not known to be local, where fsync() may promise nothing.
 */
bool folder_may_upload_late(const char *folder);

/* Returns a descriptor. A pack that a collector has moved to the trash is moved back. */
int folder_open(const char *folder, const char *name, struct err *e) WARN_UNUSED;
/* Creates the temporary file that will become `f`, and returns its descriptor. */
int folder_create(const char *folder, const struct file *f, struct err *e) WARN_UNUSED;
/* Closes `fd`. If `rc` is 0, makes the file durable under its name; otherwise removes it and
 * returns `rc`. */
int folder_finish(const char *folder, const struct file *f, int fd, int rc,
                  struct err *e) WARN_UNUSED;
/* Moves a pack, or another collector's trash, to the trash of `collector`. */
int folder_trash(const char *folder, const struct file *f, const char *collector, struct file *ret,
                 struct err *e) WARN_UNUSED;
int folder_untrash(const char *folder, const struct file *trash, struct err *e) WARN_UNUSED;
/* A file that is gone already is no error. */
int folder_remove(const char *folder, const char *name, struct err *e) WARN_UNUSED;

#endif
