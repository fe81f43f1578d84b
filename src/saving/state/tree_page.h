/* A tree as it was read: its names and what they refer to, checked and found. Internal to the state
 * tree. Texts point into the JSON that the tree holds. */
#ifndef REITOS_STATE_TREE_PAGE_H
#define REITOS_STATE_TREE_PAGE_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "state/image.h"
#include "store/store.h"

#define TREE_INLINE_MAX ((size_t)128) /* longer records are chunks */
#define TREE_NAME_MAX ((size_t)64 << 10)
#define TREE_TEXT_MAX ((size_t)4 << 10) /* of types, reasons and libraries */
#define TREE_MENDED 3       /* times as long a text may be once its bad bytes are replaced */
#define TREE_PAGE_EACH 64   /* names of a page on average */
#define TREE_PAGE_NAMES 512 /* at most */
#define TREE_PAGE_FULL ((size_t)1 << 20)   /* a page with so much text gets no more names */
#define TREE_PAGE_MAX ((size_t)8 << 20)    /* a name with more text than this is not kept */
#define TREE_REFS_MAX ((size_t)16 << 10)   /* buffers of a name; a page with as many is full, too */
#define TREE_PAGES_MAX ((uint64_t)1 << 30) /* text of all pages of a tree */
#define TREE_PARSED_MAX 256                /* pages that a filter keeps */
#define TREE_NONE UINT32_MAX

struct tree_who { /* one name, spoken of by another */
    bool ambient;
    struct slice name;
    uint32_t at; /* its place in the tree; TREE_NONE: not there */
};

struct tree_buffer {
    uint64_t len;
    struct chunk_id id; /* none: no bytes */
    bool shared;        /* it is the buffer `index` of another name, or an earlier one of this */
    struct tree_who of;
    uint32_t index;
    uint64_t at;      /* where it lies in the image that is written */
    char *extents;    /* heap; or in the files that come with it */
    size_t nextents;  /* bytes of that */
    char *references; /* heap, or NULL: as in struct state_buffer */
    uint32_t number;  /* there */
};

struct tree_name {
    uint8_t kind;
    struct slice name, type, reason;
    uint64_t objects, len;
    struct chunk_id id; /* of the records; none: inline */
    char *inline_bytes; /* heap */
    bool opened;
    struct tree_who opener;
    struct tree_who *imports;
    struct tree_buffer *buffers;
    uint32_t nimports, nbuffers;
    char *failed; /* memory of a reason that came when it was read */
    uint64_t at;  /* where the records lie in the image that is written */
    uint32_t seg; /* their segment there */
};

struct tree {
    struct tree_name *names; /* in the namespace's order */
    uint32_t n;
    struct state_lib *libs;
    uint32_t nlibs;
    uint32_t *sorted, nsorted; /* by name, those that can be referred to: tree_index() */
    json_t *root, *pages;      /* an array */
    uint32_t lost_pages;
};

int tree_load(struct store *s, const struct chunk_id *root, struct tree **ret,
              struct err *e) WARN_UNUSED;
struct state_tree_filter;
/* Reads only the pages that `filter` keeps; all if it is NULL. */
int tree_load_pages(struct store *s, const struct chunk_id *root,
                    const struct state_tree_filter *filter, struct tree **ret,
                    struct err *e) WARN_UNUSED;
void tree_free(struct tree *t); /* NULL-safe */

/* Makes a name a missing one, for this reason; the first stays. */
void tree_fail(struct tree_name *n, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* For tree_find(), which gives TREE_NONE where there is no such name or it is missing. */
void tree_index(struct tree *t);
uint32_t tree_find(const struct tree *t, bool ambient, struct slice name);

/* Reference k of a name to another: imports, then buffers. NULL: a buffer of its own. */
const struct tree_who *tree_reference(const struct tree_name *n, uint32_t k);

/* Finds what names refer to; those that refer to nothing or are there twice become missing. */
void tree_link(struct tree *t);
/* After names have become missing: those that need them do, too. */
void tree_spread(struct tree *t);
/* Leaves out the names with buffers that neither `variable` nor the ambient state refers to, and
 * the names that refer to those. They become missing, with the reason "it was not exported". Does
 * nothing if there is no such variable. */
void tree_select(struct tree *t, const char *variable);
/* Names in the order in which an image lists them: one that was written in the middle of another
 * behind that. `ret` has room for all; returns how many are not missing. */
uint32_t tree_order(struct tree *t, uint32_t *ret);
/* The name in whose middle this one was written; TREE_NONE also when that one is missing. */
uint32_t tree_opener(const struct tree *t, uint32_t i);

/* Order of names as references know them: ambient state apart. */
int tree_compare(uint8_t kind_a, struct slice a, uint8_t kind_b, struct slice b);

#endif
