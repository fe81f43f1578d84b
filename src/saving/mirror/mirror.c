/* The mirror's thread, and what other threads know about it. */
#include "mirror/mirror.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "base/config/data_folder.h"
#include "base/log.h"
#include "base/process/stop_deadline.h"
#include "base/sys.h"
#include "mirror/bucket.h"
#include "mirror/folder_storage.h"
#include "mirror/reached.h"
#include "mirror/sync.h"
#include "mirror/thread.h"
#include "s3/client.h"
#include "store/remote.h"

#define OPEN_STALL_US 5000000
#define STALL_US 10000000
#define UNREACHABLE_US 30000000 /* of a stall; less than a kernel waits for its state */
#define WAIT_MAX_US 120000000
#define POLL_US 2000000      /* for other writers, and after a failure */
#define PAUSE_MIN_US 1000000 /* between rounds, so that a burst of cells makes one pack */
#define PAUSE_MAX_US 30000000
#define CPU_SHARE 50        /* metadata takes at most one part in this many of a core */
#define ATTEMPTS 8          /* of a round that other processes get in the way of */
#define FETCHING_US 5000000 /* since a chunk arrived */
#define IDLE_POLL_US 30000000
#define IDLE_SHARE 10 /* a bucket is polled after one part in this many of its idle time */
#define LEGACY_PACK (1u << 31)

enum role { ROLE_READER, ROLE_PULLER, ROLE_WRITER };

struct mirror {
    struct source source;
    struct sync sync; /* the thread's */
    enum role role;
    bool is_recorded; /* in mirror/reached.h; the thread's */
    _Atomic bool reads_cancelled;
    _Atomic bool ends_with_container;
    _Atomic bool was_read;      /* by this process; for a writer, into meta.db */
    _Atomic int64_t fetched_us; /* monotonic; when the store last got a chunk from it */
    pthread_mutex_t lock;       /* guards the rest */
    pthread_cond_t changed;
    bool busy, pulled, closing, handed_over, stopped, abandoned;
    /* Counts of changes and flushes: reported, wanted at once, attempted, and mirrored. */
    uint64_t requested, urgent, attempted, mirrored;
    enum compaction compaction; /* requested since the last round */
    int64_t active_us;          /* monotonic; the last change here or in the mirror, or failure */
    uint64_t others_mark;       /* changes with the files of other writers */
    int64_t until_us;
    int64_t published_us; /* as until_us, but for the notebooks that are not behind */
    uint64_t bytes, packs;
    struct err error;         /* of the last round */
    _Atomic bool unreachable; /* the last attempt could not list the folder */
    json_t *marks, *behind;   /* copies of the thread's */
    int64_t orphan_us;        /* the stamp of sync.orphan */
    bool found_no_versions;
    int64_t budget;
    struct space space;
    char notice[ERR_MSG_MAX];
};

static void mirror_free(struct mirror *m)
{
    catalog_free(m->source.catalog);
    if (m->source.storage)
        m->source.storage->ops->close(m->source.storage);
    store_close(m->source.legacy);
    json_decref(m->marks);
    json_decref(m->behind);
    free(m->source.data);
    free(m->source.home);
    free(m);
}

/* ---- the thread ---- */

struct round {
    uint64_t ticket;
    bool closing;
};

static void copy_marks(struct mirror *m)
{
    json_decref(m->marks);
    m->marks = json_deep_copy(m->sync.marks);
    m->orphan_us = m->sync.orphan.stamp;
    m->found_no_versions = m->sync.found_no_versions;
}

static void report_pulled(struct mirror *m)
{
    pthread_mutex_lock(&m->lock);
    m->pulled = true;
    copy_marks(m);
    pthread_cond_broadcast(&m->changed);
    pthread_mutex_unlock(&m->lock);
}

static void update_status(struct mirror *m)
{
    size_t n;
    char notice[ERR_MSG_MAX];
    autofree struct pack_info *packs = catalog_packs(m->source.catalog, &n);
    copy_marks(m);
    json_decref(m->behind);
    m->behind = json_deep_copy(m->sync.copied.behind);
    m->space = m->sync.space;
    /* No version is pruned for the sake of a fallback. */
    m->space.used = space_left(m->space.used, m->sync.fallback_bytes);
    m->space.free += m->sync.fallback_bytes;
    m->bytes = m->packs = 0;
    for (size_t i = 0; i < n; i++) {
        bool listed = json_object_get(m->sync.view.listed, packs[i].file.name);
        m->packs += listed;
        m->bytes += listed ? packs[i].bytes : 0;
    }
    memcpy(notice, m->sync.notice, sizeof notice);
    size_t len = strlen(notice);
    if (m->orphan_us)
        snprintf(notice + len, sizeof notice - len,
                 "%sThe pack %s has no manifest, so another machine's last versions are missing.",
                 len ? " " : "", m->sync.orphan.name);
    len = strlen(notice);
    if (m->sync.copied.damaged.n)
        snprintf(notice + len, sizeof notice - len, "%sVersions with missing data: %zu.",
                 len ? " " : "", m->sync.copied.damaged.n);
    if (*notice && strcmp(notice, m->notice) != 0)
        log_warn("the mirror is damaged", "folder", m->source.home, "detail", notice, NULL);
    memcpy(m->notice, notice, sizeof notice);
}

static void report_mirrored(struct mirror *m, const struct round *r, int64_t until_us)
{
    pthread_mutex_lock(&m->lock);
    if (!m->sync.copied.omitted) {
        m->mirrored = r->ticket;
        m->until_us = until_us;
    }
    m->published_us = until_us;
    update_status(m);
    pthread_mutex_unlock(&m->lock);
}

/* Runs on this thread, because the folder's file system may hang. */
static void check_container(struct mirror *m)
{
    if (!m->was_read && !bucket_url_has_scheme(m->source.home))
        m->ends_with_container = data_folder_ends_with_container(m->source.home);
}

/* After a failure, as on a full disk, the next round tries again. */
static void record_reached(struct mirror *m)
{
    if (m->is_recorded || source_enter(&m->source, NULL) < 0)
        return;
    m->is_recorded = reached_add(m->source.data, m->source.home, NULL) == 0;
    source_leave(&m->source);
}

static int attempt_round(struct mirror *m, const struct round *r, struct err *e)
{
    struct sync *y = &m->sync;
    int64_t start_us = sys.wall_us();
    struct err failure = {0};
    int rc = sync_refresh(y, m->role == ROLE_WRITER, &failure);
    bool was_listed = rc == 0;
    if (rc == ERR_NOT_FOUND && m->role != ROLE_WRITER) /* nothing has been mirrored yet */
        rc = 0;
    m->unreachable = rc < 0 && rc != ERR_CONFLICT;
    if (rc < 0)
        *e = failure;
    else
        check_container(m);
    if (rc == 0 && m->role == ROLE_READER)
        m->was_read = true;
    if (m->role == ROLE_READER || (rc < 0 && !m->source.legacy) || rc == ERR_CONFLICT)
        return rc;
    int pulled = sync_pull(y, e);
    if (pulled < 0 || rc < 0)
        return pulled < 0 ? pulled : err_set(e, rc, "%s", failure.msg);
    m->was_read = true;
    if (was_listed)
        record_reached(m);
    if (m->role == ROLE_PULLER)
        return 0;
    report_pulled(m);
    rc = sync_push(y, r->closing, e);
    if (rc < 0)
        return rc;
    report_mirrored(m, r, start_us);
    rc = sync_collect(y, r->closing, e);
    if (rc == 0 && y->copied.omitted)
        return err_set(e, ERR_LIMIT,
                       "some versions do not fit the free space, quota or space budget of %s",
                       m->source.home);
    return rc;
}

/* Compares two errors without the server's own text, which may name each new object or request. */
static bool is_same_failure(const struct err *a, const struct err *b)
{
    const char *quote = strstr(a->msg, S3_SERVER_SAYS);
    return !strncmp(a->msg, b->msg, quote ? (size_t)(quote - a->msg) : sizeof a->msg);
}

/* With the lock held. */
static void report_outcome(struct mirror *m, const struct round *r, const struct err *e)
{
    if (e->code && !is_same_failure(e, &m->error) && !m->abandoned)
        log_warn("cannot update the mirror", "reason", e->msg, NULL);
    else if (!e->code && m->error.code)
        log_info("the mirror is up to date again", "folder", m->source.home, NULL);
    m->error = *e;
    m->attempted = r->ticket;
    m->busy = false;
    m->pulled = true;
    update_status(m);
    pthread_cond_broadcast(&m->changed);
}

static void note_activity(struct mirror *m, bool is_active)
{
    const struct view *v = &m->sync.view;
    uint64_t mark = 0;
    for (size_t i = 0; i < v->listing.n; i++)
        if (!view_is_own(v, &v->listing.files[i]))
            mark += (uint64_t)v->listing.files[i].stamp;
    if (is_active || mark != m->others_mark)
        m->active_us = sys.mono_us();
    m->others_mark = mark;
}

/* Providers charge for each listing of a bucket. */
static int64_t poll_us(const struct mirror *m)
{
    int64_t us = (sys.mono_us() - m->active_us) / IDLE_SHARE;
    if (us < POLL_US || !bucket_url_has_scheme(m->source.home))
        return POLL_US;
    return us < IDLE_POLL_US ? us : IDLE_POLL_US;
}

/* Called with the lock held; releases it meanwhile. Returns the pause before the next round. */
static int64_t run_round(struct mirror *m, bool closing)
{
    struct round r = {m->requested, closing};
    struct err e = {0};
    int64_t start_us = sys.mono_us();
    if (m->compaction > m->sync.compaction)
        m->sync.compaction = m->compaction;
    m->compaction = COMPACT_SMALL;
    m->busy = true;
    m->sync.budget = m->budget;
    m->sync.metadata_cpu_us = 0;
    source_progress(&m->source);
    pthread_mutex_unlock(&m->lock);
    int rc = ERR_CONFLICT;
    for (int i = 0; i < ATTEMPTS && (rc == ERR_CONFLICT || rc == ERR_UNAVAILABLE); i++)
        rc = attempt_round(m, &r, &e); /* a read fails if another writer has just moved the chunk */
    if (rc == 0)
        e = (struct err){0};
    e.code = rc;
    pthread_mutex_lock(&m->lock);
    note_activity(m, rc < 0 || r.ticket > m->attempted);
    report_outcome(m, &r, &e);
    /* A copy that fails at a quota takes the user's last free space while it runs. */
    int64_t pause_us = 5 * (sys.mono_us() - start_us);
    if (rc == 0 || rc == ERR_LIMIT)
        pause_us = CPU_SHARE * m->sync.metadata_cpu_us;
    if (pause_us < PAUSE_MIN_US)
        return PAUSE_MIN_US;
    return pause_us < PAUSE_MAX_US ? pause_us : PAUSE_MAX_US;
}

static void await_work(struct mirror *m, int64_t pause_us)
{
    int64_t start_us = sys.mono_us(), idle_us = poll_us(m);
    while (!m->closing && m->urgent <= m->attempted) {
        bool has_work = m->requested > m->attempted || m->compaction != COMPACT_SMALL;
        int64_t wait_us = has_work || pause_us > idle_us ? pause_us : idle_us;
        int64_t left_us = start_us + wait_us - sys.mono_us();
        if (left_us <= 0)
            return;
        thread_wait(&m->changed, &m->lock, left_us);
    }
}

static void *run(void *arg)
{
    struct mirror *m = arg;
    pthread_mutex_lock(&m->lock);
    do
        await_work(m, run_round(m, false));
    while (!m->closing);
    if (m->role == ROLE_WRITER && !m->handed_over && !m->abandoned)
        run_round(m, true);
    pthread_mutex_unlock(&m->lock);
    sync_free(&m->sync);
    pthread_mutex_lock(&m->lock);
    bool abandoned = m->abandoned;
    m->stopped = true;
    pthread_cond_broadcast(&m->changed);
    pthread_mutex_unlock(&m->lock);
    if (abandoned)
        mirror_free(m);
    return NULL;
}

/* ---- waiting for it, with the lock held ---- */

static bool is_stalled(const struct mirror *m, int64_t limit_us)
{
    struct storage *s = m->source.storage;
    int64_t since_us = sys.mono_us() - limit_us;
    if (s->ops->progress_us && s->ops->progress_us(s) >= since_us)
        return false;
    return m->busy && m->source.progress_us < since_us;
}

static void await_flag(struct mirror *m, const bool *flag, int64_t stall_us, int64_t wait_us)
{
    int64_t deadline_us = sys.mono_us() + wait_us;
    while (!*flag && !is_stalled(m, stall_us) && sys.mono_us() < deadline_us)
        thread_wait(&m->changed, &m->lock, 100000);
}

/* ---- as the store's remote ---- */

static bool remote_find_chunk(void *arg, const struct chunk_id *id, struct entry *ret)
{
    struct mirror *m = arg;
    struct store *legacy = m->source.legacy;
    if (catalog_find(m->source.catalog, id, ret))
        return true;
    if (!legacy || !remote_find_local(legacy, id, ret))
        return false;
    ret->pack |= LEGACY_PACK;
    return true;
}

static int remote_read_chunk(void *arg, const struct chunk_id *id, struct entry *ret,
                             struct buf *stored, struct err *e)
{
    struct mirror *m = arg;
    if (m->reads_cancelled && remote_find_chunk(m, id, ret) && (ret->flags & ENTRY_PIECE))
        return err_set(e, ERR_UNAVAILABLE, "the server is stopping");
    int rc = source_read_remote(&m->source, id, ret, stored, e);
    if (rc == 0)
        m->fetched_us = sys.mono_us();
    return rc;
}

static int remote_open_pack(void *arg, const struct entry *n, int *ret_fd, struct err *e)
{
    struct mirror *m = arg;
    struct store_place place;
    if (n->pack & LEGACY_PACK)
        return store_locate(m->source.legacy, &n->id, &place, ret_fd, e);
    int fd = catalog_open(m->source.catalog, n->pack, e);
    if (fd < 0)
        return fd;
    *ret_fd = fd;
    return 0;
}

static uint64_t remote_size(void *arg)
{
    struct mirror *m = arg;
    pthread_mutex_lock(&m->lock);
    uint64_t bytes = m->bytes;
    pthread_mutex_unlock(&m->lock);
    return bytes;
}

static void remote_collected(void *arg, bool exact)
{
    struct mirror *m = arg;
    enum compaction how = exact ? COMPACT_EXACT : COMPACT_SPARSE;
    pthread_mutex_lock(&m->lock);
    if (how > m->compaction)
        m->compaction = how;
    pthread_cond_broadcast(&m->changed);
    pthread_mutex_unlock(&m->lock);
}

static void remote_close(void *arg)
{
    struct mirror *m = arg;
    pthread_mutex_lock(&m->lock);
    uint64_t ticket = ++m->requested;
    m->closing = true;
    pthread_cond_broadcast(&m->changed);
    bool flushes = m->role == ROLE_WRITER && !m->handed_over;
    /* A copy that makes progress may outlast the deadline: giving up would only lose it. */
    if (flushes || !m->busy)
        await_flag(m, &m->stopped, STALL_US, (int64_t)stop_deadline_left_ms() * 1000 + WAIT_MAX_US);
    if (flushes && m->mirrored < ticket)
        log_warn("the latest versions are saved on this machine only, and will be mirrored when "
                 "REITOS next runs here",
                 "mirror", m->source.home, "reason", m->stopped ? m->error.msg : "it is too slow",
                 NULL);
    pthread_mutex_lock(&m->source.lock);
    m->source.store = NULL;
    pthread_mutex_unlock(&m->source.lock);
    if (m->source.storage->ops->cancel)
        m->source.storage->ops->cancel(m->source.storage);
    bool stopped = m->stopped;
    m->abandoned = !stopped; /* then the thread frees it, if it ever returns */
    pthread_mutex_unlock(&m->lock);
    if (stopped)
        mirror_free(m);
}

/* ---- opening ---- */

static int attach(struct store *store, const char *data, const char *mirror, enum role role,
                  struct err *e)
{
    static const struct remote_ops ops = {remote_find_chunk, remote_read_chunk, remote_open_pack,
                                          remote_size,       remote_collected,  remote_close};
    static const struct remote_ops unmappable = {
        remote_find_chunk, remote_read_chunk, NULL, remote_size, remote_collected, remote_close};
    struct mirror *m = xcalloc(1, sizeof *m);
    struct source *s = &m->source;
    s->data = xstrdup(data);
    s->home = xstrdup(mirror);
    s->store = store;
    source_new_writer(s);
    m->role = role;
    m->budget = SPACE_AUTO;
    m->requested = 1; /* what earlier processes have left */
    pthread_mutex_init(&s->lock, NULL);
    pthread_mutex_init(&m->lock, NULL);
    thread_cond_init(&m->changed);
    sync_init(&m->sync, s);
    int rc = bucket_url_has_scheme(mirror) ? bucket_open(mirror, &s->storage, e)
                                           : folder_storage_open(mirror, &s->storage, e);
    if (rc == 0) {
        s->catalog = catalog_new(s->storage);
        rc = thread_start(run, m, e);
    }
    if (rc < 0) {
        sync_free(&m->sync);
        mirror_free(m);
        return rc;
    }
    remote_attach(store, s->storage->ops->open_pack ? &ops : &unmappable, m);
    pthread_mutex_lock(&m->lock);
    await_flag(m, &m->pulled, OPEN_STALL_US, WAIT_MAX_US);
    if (!m->pulled)
        log_warn("the mirror does not respond; continuing with the versions on this machine",
                 "folder", s->home, NULL);
    pthread_mutex_unlock(&m->lock);
    return 0;
}

static int open_store(const char *data, const char *mirror, const struct store_options *o,
                      enum role role, struct store **ret, struct err *e)
{
    autofree char *path = xasprintf("%s/store", data);
    struct store *store;
    int rc = store_open(path, o, &store, e);
    if (rc < 0)
        return rc;
    if (!o->read_only && (*mirror || replica_exists(data)))
        IGNORE_RESULT(reached_create(data, NULL)); /* a full disk is reported elsewhere */
    if (role == ROLE_WRITER) /* on a full disk, commands merely need the option repeated */
        IGNORE_RESULT(data_folder_remember_mirror(data, mirror, NULL));
    if (*mirror)
        rc = attach(store, data, mirror, role, e);
    if (rc < 0)
        store_close(store);
    else
        *ret = store;
    return rc;
}

int mirror_store_open(const char *data, const char *mirror, const struct store_options *o,
                      struct store **ret, struct err *e)
{
    autofree char *remembered = mirror ? NULL : data_folder_mirror(data);
    if (!mirror)
        mirror = remembered ? remembered : "";
    /* A dry run writes to the local store, but neither adopts a mirror nor sends anything there. */
    enum role role = sys.env("REITOS_DRY_RUN") ? ROLE_PULLER : ROLE_WRITER;
    return open_store(data, mirror, o, o->read_only ? ROLE_READER : role, ret, e);
}

int mirror_pull(const char *data, const char *mirror, json_t **ret_status, struct err *e)
{
    struct store *store = NULL;
    if (!*mirror)
        return 0;
    int rc = open_store(data, mirror, &(struct store_options){0}, ROLE_PULLER, &store, e);
    if (rc >= 0 && ret_status)
        *ret_status = mirror_status(store);
    store_close(store);
    return rc == ERR_BUSY ? 0 : rc;
}

int mirror_require_read(struct store *s, struct err *e)
{
    struct mirror *m = remote_of(s);
    if (!m || reached_includes(m->source.data, m->source.home))
        return 0;
    int rc = 0;
    pthread_mutex_lock(&m->lock);
    bool is_bucket = bucket_url_has_scheme(m->source.home);
    if (is_bucket) /* requests have deadlines of their own */
        await_flag(m, &m->pulled, WAIT_MAX_US, WAIT_MAX_US);
    if (!m->was_read && (is_bucket || m->error.code == ERR_CONFIG))
        rc = err_set(e, ERR_UNAVAILABLE, "%s",
                     m->error.code ? m->error.msg : m->source.storage->stall);
    pthread_mutex_unlock(&m->lock);
    return rc;
}

void mirror_hand_over(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return;
    pthread_mutex_lock(&m->lock);
    m->handed_over = true;
    pthread_mutex_unlock(&m->lock);
}

void mirror_cancel_reads(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (m)
        m->reads_cancelled = true;
}

/* ---- status ---- */

void mirror_changed(struct store *s, const char *key)
{
    struct mirror *m = remote_of(s);
    if (!m || !replica_includes(key))
        return;
    pthread_mutex_lock(&m->lock);
    if (m->requested++ == m->attempted)
        pthread_cond_broadcast(&m->changed);
    pthread_mutex_unlock(&m->lock);
}

uint64_t mirror_flush(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return 0;
    pthread_mutex_lock(&m->lock);
    uint64_t ticket = m->urgent = ++m->requested;
    pthread_cond_broadcast(&m->changed);
    pthread_mutex_unlock(&m->lock);
    return ticket;
}

bool mirror_flush_done(struct store *s, uint64_t ticket)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return true;
    pthread_mutex_lock(&m->lock);
    bool done = m->attempted >= ticket || (m->mirrored >= ticket && !m->error.code) ||
                is_stalled(m, STALL_US);
    pthread_mutex_unlock(&m->lock);
    return done;
}

int64_t mirror_until_us(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return 0;
    pthread_mutex_lock(&m->lock);
    int64_t until_us = m->until_us;
    pthread_mutex_unlock(&m->lock);
    return until_us;
}

static const char *state_of(const struct mirror *m, const char **ret_reason)
{
    *ret_reason = NULL;
    if (is_stalled(m, m->pulled ? STALL_US : OPEN_STALL_US)) {
        *ret_reason = m->source.storage->stall;
        return "stalled";
    }
    if (m->error.code) {
        *ret_reason = m->error.msg;
        return "failing";
    }
    return m->mirrored < m->requested ? "copying" : "current";
}

json_t *mirror_status(struct store *s)
{
    struct mirror *m = remote_of(s);
    char until[SYS_TIME_MAX];
    const char *reason;
    if (!m)
        return NULL;
    pthread_mutex_lock(&m->lock);
    const char *state = state_of(m, &reason);
    json_t *status =
        json_pack("{s:s,s:s,s:s?,s:s?,s:s?,s:I,s:I}", "folder", m->source.home, "state", state,
                  "reason", reason, "notice", *m->notice ? m->notice : NULL, "mirrored_until",
                  m->until_us ? sys_time_iso(m->until_us, until) : NULL, "bytes",
                  (json_int_t)m->bytes, "packs", (json_int_t)m->packs);
    pthread_mutex_unlock(&m->lock);
    const char *warning = m->source.storage->warning;
    if (m->ends_with_container)
        warning = "The mirror is on this container's own disk, and ends with it.";
    if (warning)
        json_set_str(status, "warning", warning);
    return status;
}

static json_t *describe_problem(const struct mirror *m, const char *lineage)
{
    const char *reason;
    bool has_failed = !strcmp(state_of(m, &reason), "failing");
    if (!reason || (has_failed && m->error.code == ERR_CONFLICT))
        return NULL;
    if (!has_failed || m->error.code != ERR_LIMIT)
        return json_string(reason);
    if (!json_object_get(m->behind, lineage))
        return NULL;
    return json_sprintf("its state does not fit the free space, quota or space budget of %s",
                        m->source.home);
}

/* Whether describe_problem() says that the notebook's state does not fit. */
static bool is_full_for(const struct mirror *m, const char *lineage)
{
    const char *reason;
    bool has_failed = !strcmp(state_of(m, &reason), "failing");
    return has_failed && m->error.code == ERR_LIMIT && json_object_get(m->behind, lineage);
}

json_t *mirror_notebook_status(struct store *s, const char *lineage)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return NULL;
    pthread_mutex_lock(&m->lock);
    json_t *status = json_pack("{s:o?,s:I,s:I,s:b}", "problem", describe_problem(m, lineage),
                               "behind", (json_int_t)json_get_int(m->marks, lineage, 0), "orphan",
                               (json_int_t)m->orphan_us, "empty", m->found_no_versions);
    int64_t until_us = json_object_get(m->behind, lineage) ? 0 : m->published_us;
    json_set_int(status, "until", until_us);
    json_set_bool(status, "full", is_full_for(m, lineage));
    json_set_bool(status, "unread", !m->was_read);
    if (m->ends_with_container)
        json_set_str(status, "in_container", m->source.home);
    pthread_mutex_unlock(&m->lock);
    return status;
}

bool mirror_is_doubtful(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return false;
    pthread_mutex_lock(&m->lock);
    /* After these two errors, the mirror's own marks say what is missing. */
    bool fails = m->error.code && m->error.code != ERR_LIMIT && m->error.code != ERR_CONFLICT;
    bool doubtful = fails || m->sync.was_created || is_stalled(m, OPEN_STALL_US);
    pthread_mutex_unlock(&m->lock);
    return doubtful;
}

bool mirror_is_downloading(struct store *s)
{
    const struct mirror *m = remote_of(s);
    if (!m || m->source.storage->ops->open_pack || !m->fetched_us)
        return false;
    return sys.mono_us() - m->fetched_us < FETCHING_US;
}

bool mirror_is_unreachable(struct store *s)
{
    struct mirror *m = remote_of(s);
    if (!m)
        return false;
    pthread_mutex_lock(&m->lock);
    bool unreachable = m->unreachable || is_stalled(m, UNREACHABLE_US);
    pthread_mutex_unlock(&m->lock);
    return unreachable;
}

struct space mirror_budget(struct store *s, int64_t setting, uint64_t *ret_wanted)
{
    struct mirror *m = remote_of(s);
    const char *lineage;
    json_t *bytes;
    pthread_mutex_lock(&m->lock);
    m->budget = setting;
    struct space space = m->space;
    *ret_wanted = 0;
    json_object_foreach(m->behind, lineage, bytes)
    {
        uint64_t wanted = (uint64_t)json_integer_value(bytes);
        if (!*ret_wanted || wanted < *ret_wanted)
            *ret_wanted = wanted;
    }
    pthread_mutex_unlock(&m->lock);
    return space;
}
