/* Decides which lineage belongs to a notebook file, from the records file/<lineage>.
 *
 * A record describes the file as it was last seen; docs/internals/formats.md lists its fields.
 * When the evidence is in doubt a file starts a new history, and the old one stays.
 *
 * An index belongs to one thread at a time. Calls block on the disk. Paths are absolute.
 *
 * A file gets the lineage of the first `file/` record that matches it, in this order:
 *   1.  The same inode number and birth time. Where there are no birth times, as on NFS, the same
 *       number, size and modification time.
 *   2.  The same path, unless the recorded file or its folder is found nearby under another name,
 *       or the file shares no cell with the record. The search reads at most 128 folders, starting
 *       from the old folder and its parent.
 *   3.  The one record whose own file is gone, and that has the same folder inode and name, or the
 *       same inode number and a common cell.
 *   4.  The one such record with mostly the same cells. The file's times must not show it to be a
 *       copy: it was created after the record was written, is not older than the recorded file, and
 *       was renamed or had its times set after its last write.
 *
 * `notebook/` records of earlier releases are imported on first use and left in place. A relative
 * path is resolved against the last root folder (`served`). If that file has code and none of it
 * ran in the lineage, the lineage waits for a file under another root whose cells match. If two
 * lineages name one file, the more recently used one gets it and the other becomes `earlier`.
 */
#ifndef REITOS_HISTORY_NOTEBOOK_INDEX_H
#define REITOS_HISTORY_NOTEBOOK_INDEX_H

#include "history/notebook_file.h"

enum notebook_state {
    NOTEBOOK_PRESENT, /* it owns its path */
    NOTEBOOK_ABSENT,  /* another file has taken its path */
    NOTEBOOK_DELETED, /* only its inode brings it back, as from the trash */
    NOTEBOOK_EARLIER, /* the older of two histories that an earlier release kept for one file */
};

struct notebook_entry {
    char *lineage;
    struct notebook_file file;
    char *legacy; /* the relative path that an earlier release knew, until a file is found */
    char *former; /* its path before another program renamed it; may be NULL */
    char *shared; /* the lineage of a kernel of another notebook that it has used; may be NULL */
    int64_t shared_us; /* since when */
    int64_t seen_us;
    enum notebook_state state;
    bool doubtful;    /* most cells were replaced while no kernel ran, and none has saved since */
    bool was_deleted; /* when it was loaded */
    bool dirty;
};

struct notebook_index {
    struct notebook_entry **entries;
    size_t count;
    const char *home; /* borrowed, with links resolved; may be NULL */
    bool is_edited;   /* during a search with FIND_ANY_CELLS */
};

/* ERR_PARSE for a malformed record. */
int notebook_index_load(struct notebook_index *x, const char *lineage, const char *text,
                        struct err *e) WARN_UNUSED;
char *notebook_entry_text(const struct notebook_index *x,
                          const struct notebook_entry *n); /* heap */
struct notebook_entry *notebook_index_get(const struct notebook_index *x, const char *lineage);
void notebook_index_free(struct notebook_index *x);

enum notebook_find_flags {
    FIND_CREATE = 1,    /* an existing file without a lineage gets one */
    FIND_ANY_CELLS = 2, /* the caller rewrites the file, so its cells are no evidence */
    FIND_IN_PLACE = 4,  /* the caller has just replaced the file, so it has not moved */
    FIND_FUTURE = 8,    /* FIND_CREATE also applies to a file that does not exist yet */
};
/* Borrowed; NULL if the file has no lineage. Updates the entries that the search finds outdated. */
struct notebook_entry *notebook_index_find(struct notebook_index *x, const char *path, int flags);
/* A kernel works with `lineage` and calls its notebook `path`. `revive` undoes a deletion. */
void notebook_index_track(struct notebook_index *x, const char *lineage, const char *path,
                          bool revive);
/* The notebook at `path` uses a kernel that saves to `lineage`. */
void notebook_index_share(struct notebook_index *x, const char *lineage, const char *path);
/* Whether the entry's file exists, after following it if it has moved nearby. */
bool notebook_index_follow(struct notebook_index *x, struct notebook_entry *n);
/* Both apply to a file, or to everything in a folder. */
void notebook_index_rename(struct notebook_index *x, const char *from, const char *to);
void notebook_index_delete(struct notebook_index *x, const char *path);

/* Gives the file this lineage at the user's request. Its own becomes NOTEBOOK_EARLIER.
 * ERR_NOT_FOUND if there is no such file. */
int notebook_index_attach(struct notebook_index *x, const char *lineage, const char *path,
                          struct err *e) WARN_UNUSED;

/* Adds a history of an earlier release. `path` is where its file should be, `relative` its old
 * key (or NULL if that was absolute) and `sources` the hashes of the cells that ran in it, which
 * are borrowed. Import the most recently used history first. */
void notebook_index_import(struct notebook_index *x, const char *lineage, const char *path,
                           const char *relative, json_t *sources);

#endif
