/* Shared by head.c (heads), publish.c and lineage.c (records, versions, names). */
#ifndef REITOS_KERNEL_LINEAGE_OWN_H
#define REITOS_KERNEL_LINEAGE_OWN_H

#include "base/list.h"
#include "history/lineage.h"
#include "history/pairing.h"

#define LINEAGE_TRIES 8 /* of a transaction that another one overtakes */

struct lineages {
    struct meta *m;
    struct list heads;
    char *node;                     /* NULL: there is only one */
    const struct lineages_ops *ops; /* NULL: nobody watches */
    void *arg;
    struct notebooks *notebooks; /* NULL: notebooks are known by path (notebook_paths.c) */
    struct pairing pairing;
};

struct record { /* a control record as it was read */
    json_t *value;
    uint64_t revision; /* 0: does not exist */
};

void record_free(struct record *r);
/* The first of what meta gave with `rc`. A record that cannot be read is an error: it would be
 * overwritten. */
int record_read(struct record *r, int rc, const struct meta_kv *kv, size_t n,
                struct err *e) WARN_UNUSED;
/* An error for the outcome of an operation that did not succeed. */
int meta_failed(int rc, struct err *e);
char *record_key(const char *kind, const char *name);    /* heap */
char *version_key(const char *lineage, uint64_t number); /* heap */
/* meta_get() and meta_put() of the one record with that record_key(). `value` is borrowed. */
void record_get(struct meta *m, const char *kind, const char *name, meta_cb cb, void *arg);
void record_put(struct meta *m, const char *kind, const char *name, const json_t *value,
                uint64_t revision, meta_cb cb, void *arg);
/* Removes the member with the lowest number from an object of version numbers. */
void record_remove_oldest(json_t *names);
json_t *lineage_record_new(void);
/* `path` with `from` at its head replaced, NULL when it is not below it. Heap. */
char *path_moved(const char *path, const char *from, const char *to);
void heads_named(struct lineages *ls, const char *lineage, const char *kind, const char *name,
                 uint64_t number); /* 0: not any more */
void heads_renamed(struct lineages *ls, const char *from, const char *to);
bool heads_use(const struct lineages *ls, const char *lineage);
/* Brings the file records of all kernels that have a notebook up to date. */
void heads_track(struct lineages *ls);

/* notebooks.c. The lineage for a kernel of this notebook: "" if the kernel is to choose one. */
void notebook_claim(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg);
/* A kernel works with this lineage, so its file record is brought up to date. `revive`: it has
 * published a version, which undoes a deletion. */
void notebook_track(struct lineages *ls, const char *lineage, const char *path, bool revive);
void notebooks_free(struct notebooks *nb); /* NULL-safe */

/* The functions of lineage.h for notebooks that are known by path. */
void paths_find_lineage(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg);
void paths_assign(struct lineages *ls, const char *kernel, const char *path, lineage_id_cb cb,
                  void *arg);
void paths_renamed(struct lineages *ls, const char *from, const char *to);
void paths_deleted(struct lineages *ls, const char *path, void (*done)(void *arg), void *arg);

#endif
