/* Which version comes after which: the tree of a notebook's versions, and each kernel's place in
 * it.
 *
 * A lineage belongs to a notebook (or to a kernel without one). Its versions are numbered from 1;
 * each has one parent, 0 for none. A branch is a name that moves with the versions saved on its
 * tip; a version saved elsewhere begins a branch `run-N`, N its number. A tag stays.
 *
 * An autosave is a version from inside a running cell. It is a child of the kernel's head and moves
 * neither the head nor a branch. It is current while a name in the lineage's `autosaves` refers to
 * it. Afterwards it is garbage, unless it is in a timeline (history/timeline.h).
 *
 * Control records (meta/meta.h), JSON:
 *   kernel/<kernel id>    {lineage, path, head, branch, process, seq, covered, node, taker, ended}
 *                         head: 0 none; node: where it runs, when there are several; taker: a node
 *                         that is about to go on with it; ended: it was stopped there, and a node
 *                         that comes back and still has it is not to go on with it
 *                         autosave: the version that save `seq` left, if that is not the head
 *   file/<lineage id>     the notebook's file, as it was last seen (history/notebook_index.h)
 *   notebook/<path>       {lineage}, instead of file/ in a cluster and in earlier releases
 *   lineage/<id>          {next, branches: {name: number}, tags: {name: number}, deleted,
 *                         autosaves: {name: number}, timeline: {name: number}, finished}
 *                         deleted: when its notebook was, in microseconds
 *                         budget_since: earlier versions are from a release without a budget
 *                         evicted: when its latest state was removed to free space
 *                         last_run: see history/last_run.h
 *                         witnessed: see history/witnesses.h, also for witness/<id>/<log>
 *   version/<id>/<number> {chunk, parent, time, keep, gap, coalesced, autosave} number: ten digits;
 *                         time in microseconds; keep: only of versions that are needed for a replay
 * A version is published by one transaction on the records of its kernel, its lineage and itself.
 *
 * Loop thread only. Callbacks run once, and may run inside the call.
 */
#ifndef REITOS_KERNEL_LINEAGE_H
#define REITOS_KERNEL_LINEAGE_H

#include <stdbool.h>

#include "base/formats/json.h"
#include "meta/meta.h"
#include "store/hash.h"

struct lineages;
struct lineages *lineages_new(struct meta *m);
/* Identifies notebooks by their files from now on, and imports the histories of earlier releases.
 * Paths may then be absolute, or relative to `root` (absolute; NULL if there is none). Call it
 * before <data>/served is rewritten, and lineages_flush() before meta_close(). */
void lineages_track_files(struct lineages *ls, uv_loop_t *loop, const char *data, const char *root);
/* Records the files of open notebooks, and runs the loop until that is done. NULL-safe. */
void lineages_flush(struct lineages *ls);
/* Records of kernels name this node from now on: only it publishes versions of them. */
void lineages_at(struct lineages *ls, const char *node);
struct lineages_ops {
    /* Whether a kernel is there, be it without a process: what it stands on is not erased. */
    int (*lives)(void *arg, const char *kernel);
    void (*rewritten)(void *arg); /* versions have other chunks than before; NULL: who cares */
    /* Whether a node that was to go on with a kernel of ours is up, and does not run it; NULL:
     * there are no others. */
    int (*left_by)(void *arg, const char *kernel, const char *node);
    /* Both NULL without other nodes. The first copies a whole version here, and may call back at
     * once. The second is for reading parts of versions (store/fallback.h), and may return NULL. */
    void (*fetch)(void *arg, const struct chunk_id *body,
                  void (*done)(void *done_arg, const struct err *e), void *done_arg);
    struct store_fallback *(*open_reader)(void *arg);
};
void lineages_watch(struct lineages *ls, const struct lineages_ops *ops, void *arg);
/* For a process that has no list of kernels: one lives while it has a folder in `data`, which must
 * outlive `ls`. */
void lineages_watch_folders(struct lineages *ls, const char *data);
/* Another process has published versions meanwhile: heads are read again. Nobody has one open. */
void lineages_refresh(struct lineages *ls);
/* The versions of a lineage have other chunks now. */
void lineages_rewritten(struct lineages *ls, const char *lineage);
void lineages_free(struct lineages *ls); /* no operation is under way: after meta_close() */

/* ---- heads: the place of one kernel ---- */

struct head;
typedef void (*head_cb)(void *arg, const struct err *e, struct head *h);
/* From the records, or new. `h` is valid until head_release(). */
void head_open(struct lineages *ls, const char *kernel, head_cb cb, void *arg);
void head_release(struct head *h); /* NULL-safe */
/* The kernel's notebook, now or from now on; before its process says hello. */
void head_bind(struct lineages *ls, const char *kernel, const char *path);
void head_close(struct lineages *ls, const char *kernel); /* the kernel is gone */
void head_end(struct lineages *ls, const char *kernel);   /* for good; before head_close() */

const char *head_lineage(const struct head *h);
const char *head_branch(const struct head *h); /* NULL: the next version begins one */
int64_t head_evicted_us(const struct head *h); /* `evicted` of its lineage, or 0 */
uint64_t head_version(const struct head *h);
uint64_t head_seq(const struct head *h); /* the last save that was published */
/* The "process" of kernels that do not keep their state: versions are made from the journal, `seq`
 * is a position there. */
#define HEAD_JOURNAL "journal"
/* A process takes the kernel over. One that restores goes on where the last stood; a fresh one
 * begins at no version; one that only comes back (`process` is known, or `at` is not 0) goes on
 * where it was. Returns the last save of this process that was published. */
uint64_t head_begin(struct head *h, const char *process, int restore, uint64_t at);
int head_has_process(const struct head *h, const char *process); /* as of head_begin() */
void head_move(struct head *h, uint64_t version); /* checked out: parent of the next version */
/* The kernel has the state of another version, and counts that as its save `seq`. Calls back when
 * that is written down: a process that follows it begins there. */
void head_checkout(struct head *h, uint64_t version, uint64_t seq, void (*done)(void *arg),
                   void *arg);
/* Whether another node has run the kernel until now; and writes down that this one does. */
int head_is_foreign(const struct head *h);
void head_take(struct head *h, void (*done)(void *arg), void *arg);
/* Before a process of a kernel of `node`, which is lost, begins here: of two nodes that begin, one
 * gets ERR_CONFLICT. Nothing else changes until head_take(). */
typedef void (*head_reserved_cb)(void *arg, const struct err *e);
void head_reserve(struct head *h, const char *node, head_reserved_cb cb, void *arg);
const char *head_taker(const struct head *h); /* who has reserved it; "": nobody */
int head_is_reserved(const struct head *h);   /* this node has: head_take() is its turn */
void head_give_back(const struct head *h);    /* what this node has reserved; then head_close() */
void head_take_branch(struct head *h, const char *name); /* of which it stands on the tip */
/* The version that save `seq` of its process left, 0 meaning what was restored, when the head still
 * stands there: what the next save may tell differences from. ERR_CONFLICT otherwise. */
typedef void (*base_cb)(void *arg, const struct err *e, const struct chunk_id *body);
void head_base(struct head *h, uint64_t seq, base_cb cb, void *arg);
/* Whether that version is still what the head stands on, as it was then: a name may have been
 * erased from it meanwhile. */
int head_has_base(const struct head *h, const struct chunk_id *body);
/* Everything in the version of save `seq` has been compared with what the kernel had. Calls back
 * when that is written down; nothing is where the head has gone on. */
void head_covered(struct head *h, uint64_t seq, void (*done)(void *arg), void *arg);
int head_is_covered(const struct head *h);

enum publish_flags {
    PUBLISH_COVERED = 1,   /* every variable was compared, none copied unseen from the parent */
    PUBLISH_COALESCED = 2, /* a log entry that repeats the state of its parent */
    PUBLISH_AUTOSAVE = 4,  /* the head stays; the version is only the base of the next save */
    PUBLISH_UNCHANGED = 8, /* it has the variables of its parent */
};
/* Publishes a version behind the head. ERR_CONFLICT: the kernel's record was changed by another. */
typedef void (*publish_cb)(void *arg, const struct err *e, uint64_t version);
void head_publish(struct head *h, const struct chunk_id *body, uint64_t seq, int flags,
                  publish_cb cb, void *arg);
/* The same, and updates the lineage's names of autosaves. `save`, the kernel's message, is borrowed
 * and may be NULL. In its `autosaves`, {name: true} assigns the name to this autosave, and
 * {name: false} removes it. Its `timeline` is a name of history/timeline.h, and its
 * `undo_log` one of history/witnesses.h. */
void head_publish_save(struct head *h, const struct chunk_id *body, uint64_t seq, int flags,
                       json_t *save, publish_cb cb, void *arg);
/* The field `origin` of the next version's chunk, from which a repair rebuilds its records. `save`
 * is the kernel's message. New reference. */
json_t *head_origin(const struct head *h, const json_t *save);

/* Whether a kernel that is in use stands on a version, or did when it was saved last. */
int lineages_stand_on(const struct lineages *ls, const char *lineage, uint64_t version);

/* ---- versions ---- */

struct version_ref {
    uint64_t number, parent;
    int64_t time_us; /* when it was published, wall clock */
    struct chunk_id body;
    int keep;      /* never thinned: a replay needs every cell */
    int gap;       /* versions between it and its parent are gone */
    int coalesced; /* a log entry without state of its own */
    int autosave;
    bool lost; /* a repair found it incomplete */
};
int version_ref_read(const struct meta_kv *kv, struct version_ref *ret, struct err *e) WARN_UNUSED;
char *version_ref_text(const struct version_ref *v); /* the record's value. Heap */
/* Whether an autosave has no name left in `lineage`, the lineage's record. */
int version_ref_is_superseded(const struct version_ref *v, const json_t *lineage);
/* In a list by number; NULL when it is not there. */
const struct version_ref *version_ref_find(const struct version_ref *v, size_t n, uint64_t number);
/* The same, but the nearest ancestor with state if that version is coalesced. */
const struct version_ref *version_ref_find_saved(const struct version_ref *v, size_t n,
                                                 uint64_t number);
typedef void (*versions_cb)(void *arg, const struct err *e, const struct version_ref *v, size_t n);
/* All of a lineage, by number. */
void lineage_versions(struct lineages *ls, const char *lineage, versions_cb cb, void *arg);
/* One of them. ERR_NOT_FOUND. */
void lineage_version(struct lineages *ls, const char *lineage, uint64_t number, versions_cb cb,
                     void *arg);
/* {next, branches, tags}; borrowed. */
typedef void (*lineage_cb)(void *arg, const struct err *e, const json_t *record);
void lineage_get(struct lineages *ls, const char *lineage, lineage_cb cb, void *arg);
/* Names a version: `kind` is "tags", "branches" or "autosaves"; number 0 takes the name away. */
void lineage_name(struct lineages *ls, const char *lineage, const char *kind, const char *name,
                  uint64_t number, lineage_cb cb, void *arg);
/* The lineage of a notebook, or of the one kernel whose id begins with `prefix` and its head there
 * (`at`, else 0). ERR_NOT_FOUND when nothing of it was ever saved, ERR_INVALID for many kernels. */
typedef void (*lineage_id_cb)(void *arg, const struct err *e, const char *lineage, uint64_t at);
void lineage_of_notebook(struct lineages *ls, const char *path, lineage_id_cb cb, void *arg);
void lineage_of_kernel(struct lineages *ls, const char *prefix, lineage_id_cb cb, void *arg);
/* The one lineage whose id begins with `prefix`. Errors as above. */
void lineage_by_id(struct lineages *ls, const char *prefix, lineage_id_cb cb, void *arg);
/* Writes down that the versions of a kernel that does not run yet belong to a notebook, for whoever
 * will keep its state. `at`: 0. */
void lineage_assign(struct lineages *ls, const char *kernel, const char *path, lineage_id_cb cb,
                    void *arg);
/* This process has created a notebook, or replaced its contents and thereby its inode. */
void lineage_written(struct lineages *ls, const char *path, bool created);
/* Where the notebooks are: {lineage: {path, status}}, borrowed. `status` is "present", "missing",
 * "deleted" or "earlier". Empty if notebooks are known by path. */
void lineages_locate(struct lineages *ls, lineage_cb cb, void *arg);
/* Where the kernel's notebook was last known to be, without I/O. Heap; NULL if that is unknown. */
char *head_notebook_path(const struct head *h);
/* {path, others, copies}, borrowed: where the kernel's notebook is now. It is null without one, and
 * relative if notebooks are known by path. `others` lists the other histories that were recorded
 * for that path, as {lineage, moved_to, unmatched}. `moved_to` is null unless another file has the
 * history; `unmatched`: its record identifies no file, as after an import. `copies` lists
 * the notebooks that this one may be a copy of, as {lineage, path}, most similar first. */
void head_describe_notebook(const struct head *h, lineage_cb cb, void *arg);
/* The same for a file. This and the next require lineages_track_files(). */
void lineage_describe_notebook(struct lineages *ls, const char *path, lineage_cb cb, void *arg);
/* See notebook_index_attach(). Running kernels keep their lineages. */
void lineage_attach(struct lineages *ls, const char *lineage, const char *path, lineage_id_cb cb,
                    void *arg);
/* The notebook at `path` has joined the kernel of another. Its next kernel learns that from
 * head_describe_notebook(). Does nothing in a cluster. */
void lineage_shared(struct lineages *ls, const char *kernel, const char *path);
/* A notebook (or folder) has a new path. */
void lineage_renamed(struct lineages *ls, const char *from, const char *to);
/* A notebook (or folder) is gone: the next one of that name begins anew. Its versions go after
 * RETENTION_DELETED_US (history/retention.h), unless a kernel works with them. Calls back when that
 * is written down, or has failed, which is logged. */
void lineage_deleted(struct lineages *ls, const char *path, void (*done)(void *arg), void *arg);

#endif
