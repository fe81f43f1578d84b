/* The state channel: kernels hand over what is to be saved, and are given what is to be restored.
 *
 * Kernel processes connect to <data>/run/state.sock (docs/internals/formats.md, "State channel").
 * What they send is not trusted: descriptors must be sealed memory files, images are checked record
 * by record, a peer must run under this user. Hashing, compression and disk are the thread pool's
 * work; saves of one kernel are published in order, and the kernel told.
 *
 * Loop thread only.
 *
 * Packets from a kernel:
 *   hello     Fields: kernel, process (hex), pid, restore (bool), resume (bool), defer (bool),
 *             head, python, abi, format (1), fallback (bool), guest (bool). Opens the channel. A
 *             `guest` is an interactive kernel that no shim reports (`%load_ext reitos`). With
 *             `fallback`, an intact ancestor may replace a damaged version; the `welcome` then has
 *             `damaged: {version, fallback_time}`.
 *   probe     Carries a sealed memory file. The daemon maps it and tests that the store can be
 *             written. Sent when a process starts, if the `welcome` had `probe`.
 *   stream    Fields: bytes, codes (bool). Carries a stream socket with buffer data for the next
 *             save. Only if the `welcome` had `stream`. If `bytes` may exceed the space budget, the
 *             quota or the disk, the daemon can measure the save and have it repeated.
 *   save      Fields: seq, base, covered, streamed. Carries a record and an image. The image is a
 *             delta against save `base` (0 is the restored state), or complete if `base` is absent.
 *             `covered` means that all variables were checked, and `unchanged` that none differs.
 *             `autosave` (bool), `autosaves`: an autosave becomes the base of the next save.
 *             `autosaves` maps names to true (now this version) or false (removed).
 *             `timeline`: the autosave's name in its run's timeline; see
 *             `src/saving/history/timeline.h`.
 *             `undo_log`: the name of the autosave's undo log, and of its witness.
 *             `script` (bool): the process is a script, so a run whose names it releases loses its
 *             timeline at once.
 *   witness   Fields: name, text. Replaces the witness of the savepoint with this `undo_log`, which
 *             may still be unpublished. There is no answer. A kernel drops the packet if the daemon
 *             is away or behind.
 *   covered   Fields: seq. All variables were checked, and none differs from that save.
 *   deferred  Fields: active. The kernel has, or no longer has, a postponed save.
 *   at        Fields: version, seq. The kernel checked out a version and treats it as save `seq`.
 *   ask       Fields: id, what. A query; see `history/stateask.h`. The query `notebook` returns the
 *             notebook's current path, and as `namesakes` the histories of missing files with its
 *             name. `mirror` returns the mirror's status for the notebook
 *             (`src/saving/mirror/mirror.h`), or `{}` without one; with `flush`, it starts a copy.
 *             `witness` returns `{text}` for a `name`, with null if there is none.
 *   space     Fields: bytes, warned. The space budget refused a save of this size; prune for it,
 *             but closed notebooks only if `warned`.
 *   warned    Fields: text. A cell has shown this warning of the budget (a `notice`, or that field
 *             of `welcome`), or follows that cell. The day of grace starts for the notebooks that
 *             it names.
 *
 * Packets from the daemon:
 *   welcome           Fields: lineage, head or null, seq, covered, failed (text or null), coalesce
 *                     (bool), stream (bool), undo_budget (bytes). `seq` is this process's last
 *                     published save. A restoring kernel also receives the version record (JSON),
 *                     its image and the packs that it references.
 *                     `cluster`: whether other nodes get this one's saves.
 *                     `copy_files`: true if the nodes replicate the notebook folder.
 *                     `home_mirror`: true if the mirror is the default data folder, as on a network
 *                     home.
 *                     `container_layer`: true if the data folder is on a container's own layer,
 *                     without a mirror, and the user has not been told.
 *                     `mirror`: `{problem, behind, orphan, empty, until, unread}`: why
 *                     the notebook is not mirrored, the time of its mark there, that of the newest
 *                     pack without a manifest, whether the daemon started without any version, the
 *                     time up to which the notebook is mirrored, and whether the daemon has yet to
 *                     read the mirror; `in_container` names a mirror on a container's own layer.
 *                     `evicted`: when its state was removed to free space. Times are microseconds.
 *                     `deferred`: the kernel stands at `head` and gets no image. It later connects
 *                     again with `restore` and `resume`, or moves to version 0.
 *                     `last_run`: `{version, saved, cause, cell, last_cell}` of the run that the
 *                     process resumes or restores, if any. `resumed` is true if that is another
 *                     kernel's, which also takes precedence over `restore`.
 *                     `write_budget`: bytes that the savepoints of all runs may write in a day. If
 *                     it is 0 or absent, a kernel defers none.
 *                     `witnesses`: true if the store has a mirror and accepts `witness`. A daemon
 *                     of an earlier release would close the connection.
 *                     `autosave_interval`: seconds between autosaves. A kernel takes none if the
 *                     field is absent.
 *   refused           Fields: reason. This kernel's state will not be saved. If the metadata store
 *                     is unavailable, the daemon closes the connection instead, and the kernel
 *                     retries.
 *   probed            Fields: reason (text or null). Why a save would fail.
 *   stream_failed     Fields: reason. The stream was abandoned or could not be stored.
 *   saved             Fields: seq, version, alone, free, bytes. The save is durable, and its image
 *                     and stream had `bytes`. `alone` means that it has no replica in the cluster.
 *                     Further saves may take `free` bytes.
 *   failed            Fields: seq, reason, code. The save failed.
 *   flush             Requests the postponed save now.
 *   answer            Fields: id, ok, reason, code. Carries the result (JSON) and, for `checkout`,
 *                     an image and its packs.
 *   mismatch          Fields: mismatch (text). The store and its index do not match. A `welcome`
 *                     can carry the same field.
 *   mirror            Fields: problem (text or null), full (whether the problem is that the state
 *                     does not fit). The notebook has stopped, or resumed, being mirrored.
 *   mirror_overdue    Fields: id, reason, time, arrived. This connection's saves are overdue in the
 *                     mirror. `id` grows with each report. `time` is that of the newest mirrored
 *                     save if one has `arrived`, and otherwise of the first save.
 *   mirror_caught_up  The saves are no longer overdue.
 *   notice            Fields: text, code. A warning for the next cell. A `welcome` can carry one as
 *                     `notice` and `notice_code`.
 *   downloading       Each second while a request waits and data arrives from a bucket. The kernel
 *                     extends its deadline.
 *   space             Fields: free. The answer, which is repeated after later saves and pruning.
 *   rewritten         A variable was erased from history; the next save must be complete.
 *
 * One kernel's saves and queries are processed in order. A save fails if its base was not
 * published. After a lost connection, the kernel reconnects with the same `process` and resends
 * unpublished saves. A coalesced cell is sent as a `save` with a `base` and an empty image. The
 * file `began.deferred` in the kernel's folder marks a postponed save, for which the shim delays a
 * shutdown.
 *
 * Streams (state/stream.h). The `save` that follows a stream has `streamed`, and may arrive before
 * the stream ends. The daemon abandons a stream after 10 minutes without data, and discards one
 * that the next `save` or query does not use. A streamed save, or an image above 64 MiB, is not
 * resent: if it is unpublished after a reconnection, it has failed, and the next save is complete.
 *
 * Shared streams (statechan_parked.c). If the `welcome` has `shared_stream`, a `stream` may have
 * `shared`, a serial number above 0. Its descriptors are then the socket, a memory file and an
 * optional offer of model files. The file holds the serial number in 8 little-endian bytes, and
 * then the frames. The kernel sends the `save` once the file is complete. The daemon parks that
 * save. One byte on the socket withdraws it without an answer, and the next save has the same `seq`
 * and `base`.
 *
 * If the `welcome` has `successors`, a shared `stream` and its `save` may have `replaces`. They
 * leave the parked save alone, and have its `seq` and `base`. The daemon parks this successor if
 * the kernel withdraws the parked save, and otherwise drops it without an answer. Without that
 * field in the `welcome`, a kernel defers no savepoint. A shared `save` gives its `size` in bytes,
 * and the daemon writes it if free space gets short.
 *
 * An `ask` leaves the save parked, and does not see it. While the daemon reads the file, the file's
 * offset shows its progress. It closes the socket when it has finished reading. The kernel erases
 * the serial number before it changes or frees the frames, and the daemon checks the number after
 * each read.
 *
 * Until the save of a dead process is published, the daemon answers each `hello` for the same
 * notebook or script with `downloading`, and closes the connection, so that the kernel tries again.
 */
#ifndef REITOS_KERNEL_STATECHAN_H
#define REITOS_KERNEL_STATECHAN_H

#include <uv.h>

#include "base/formats/json.h"
#include "history/lineage.h"
#include "store/store.h"

enum statechan_life { STATECHAN_GONE, STATECHAN_RUNNING, STATECHAN_STOPPING };

struct conf;
struct statechan;
struct statechan_conf {
    uv_loop_t *loop;
    const char *data; /* absolute folder */
    struct store *store;
    struct lineages *lineages;
    const char *space_budget;          /* the option; NULL: no budget */
    const struct history_limit *limit; /* borrowed; required with a budget */
    int coalesce;                      /* kernels may coalesce large saves */
    bool always_resume;                /* kernels load their state when they start */
    int64_t autosave_interval_s;       /* that kernels should use in long cells; 0: none */
    const struct conf *options;        /* for those on model files; NULL: weights are copied */
    /* May be NULL. A version of a kernel is durable (`failed` NULL), or was not saved. */
    void (*saved)(void *arg, const char *kernel, uint64_t version, const char *failed);
    /* May be NULL: there are no other nodes. A version is copied to them before it is published,
     * and one that is to be restored is brought here. `done` may run within the call. */
    void (*spread)(void *arg, const char *kernel, const struct chunk_id *body,
                   void (*done)(void *done_arg, const struct err *e), void *done_arg);
    void (*fetch)(void *arg, const struct chunk_id *body,
                  void (*done)(void *done_arg, const struct err *e), void *done_arg);
    bool needs_replica; /* a save fails if `spread` does, because this disk ends with its job */
    /* Whether a kernel has a process, on any node. May be NULL: none has. */
    enum statechan_life (*life)(void *arg, const char *kernel);
    void *arg;
};
int statechan_new(const struct statechan_conf *c, struct statechan **ret,
                  struct err *e) WARN_UNUSED;
/* Creates the socket anew, after it was deleted. Connected kernels are not affected. */
int statechan_listen_again(struct statechan *sc, struct err *e) WARN_UNUSED;
/* NULL-safe. Whether a dead process has left a save in shared memory that is not published yet. */
bool statechan_has_orphaned_save(const struct statechan *sc);
/* NULL-safe. Waits for saves under way; kernels keep what was not acknowledged. */
void statechan_free(struct statechan *sc);

/* What is known of a kernel's state, for people: {version, branch, lineage, connected, pending,
 * last_failure}. New reference; NULL for a kernel that keeps none. */
json_t *statechan_status(const struct statechan *sc, const char *kernel);

/* For retention_conf. NULL if `sc` is, or if it has no budget. */
struct budget_watch *statechan_budget(const struct statechan *sc);

/* Total size of the images saved so far: an estimate of the store's growth. */
uint64_t statechan_saved_bytes(const struct statechan *sc);

/* Asks the kernels of a lineage to capture deferred saves as soon as no cell runs. Returns 1 until
 * the cells reported up to `until_us` (monotonic) are durable; poll it. `sc` may be NULL. */
int statechan_flush(struct statechan *sc, const char *lineage, int64_t until_us);

/* The versions of a lineage were written anew (history/forget.h): its kernels tell all of their
 * next state, and not what differs. `sc` may be NULL. */
void statechan_rewritten(const struct statechan *sc, const char *lineage);

#endif
