#include "history/last_run.h"

#include <assert.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/data_folder.h"
#include "base/files/fs.h"
#include "base/log.h"
#include "base/sys.h"
#include "history/head_own.h"

#define FIELD "last_run"
#define BOOT_ID_LENGTH 36

/* ---- where a kernel runs ---- */

struct place {
    char host[HOST_NAME_MAX + 1];
    char boot[BOOT_ID_LENGTH + 1];
    bool in_job;
};

/* Parts that cannot be read stay empty, which only makes the reported cause less specific. */
static const struct place *this_place(void)
{
    static struct place place;
    static bool known;
    if (known)
        return &place;
    known = true;
    if (gethostname(place.host, sizeof place.host - 1) < 0)
        place.host[0] = '\0';
    autobuf struct buf boot = BUF_INIT(2 * BOOT_ID_LENGTH);
    if (fs_read_path("/proc/sys/kernel/random/boot_id", boot.max, &boot, NULL) >= 0 &&
        boot.len >= BOOT_ID_LENGTH)
        memcpy(place.boot, boot.data, BOOT_ID_LENGTH);
    place.in_job = data_folder_job() != NULL;
    return &place;
}

const char *last_run_cause(const json_t *run)
{
    const char *ended = json_get_str(run, "ended", NULL);
    if (json_get_bool(run, "job", 0) && (!ended || !strcmp(ended, STOP_SERVER)))
        return STOP_JOB;
    if (ended)
        return ended;
    if (strcmp(json_get_str(run, "host", ""), this_place()->host) != 0)
        return STOP_HOST_LOST;
    if (strcmp(json_get_str(run, "boot", ""), this_place()->boot) != 0)
        return STOP_HOST_RESTARTED;
    return STOP_SERVER_KILLED;
}

json_t *last_run_describe(const json_t *run)
{
    char saved[SYS_TIME_MAX];
    return json_pack("{s:I,s:s,s:s,s:O?,s:O*,s:O*,s:O*,s:O*}", "version",
                     (json_int_t)json_get_int(run, "version", 0), "saved",
                     sys_time_iso(json_get_int(run, "time", 0), saved), "cause",
                     last_run_cause(run), "cell", json_object_get(run, "cell"), "last_cell",
                     json_object_get(run, "last_cell"), "fallback",
                     json_object_get(run, "fallback"), "rival", json_object_get(run, "rival"),
                     "doubtful", json_object_get(run, "doubtful"));
}

/* ---- the record ---- */

static bool is_about(const json_t *run, const struct head *h)
{
    return !strcmp(json_get_str(run, "kernel", ""), h->kernel);
}

static void set_end(json_t *run, const char *cause, int64_t cell, int64_t last_cell)
{
    json_set_str(run, "ended", cause);
    if (cell > 0)
        json_set_int(run, "cell", cell);
    if (last_cell > 0)
        json_set_int(run, "last_cell", last_cell);
}

static json_t *make_run(const struct head *h, uint64_t version, bool covered, int64_t time_us)
{
    const struct place *place = this_place();
    json_t *run = json_pack("{s:s,s:I,s:b,s:I,s:s,s:b}", "kernel", h->kernel, "version",
                            (json_int_t)version, "covered", covered, "time", (json_int_t)time_us,
                            "boot", place->boot, "job", place->in_job);
    json_set_str(run, "host", place->host); /* omitted unless it is UTF-8 */
    if (h->run.damaged)
        json_set_int(run, "damaged", (json_int_t)h->run.damaged);
    if (*h->run.cause)
        set_end(run, h->run.cause, h->run.cell, h->run.last_cell);
    return run;
}

/* Versions that are made from the journal hold no variables. */
static bool leaves_record(const struct head *h)
{
    return h->run.tracked && !(h->process && !strcmp(h->process, HEAD_JOURNAL));
}

/* Whether `run` would resume with work that this kernel does not have. */
static bool competes(const json_t *run, const struct head *h)
{
    uint64_t version = (uint64_t)json_get_int(run, "version", 0);
    return version && version != h->at && !is_about(run, h) &&
           json_get_int(run, "time", 0) != h->run.changed_us &&
           stop_cause_resumes(last_run_cause(run));
}

static void copy_rival(json_t *to, const json_t *from)
{
    json_object_set(to, "rival", json_object_get(from, "rival"));
    json_object_set(to, "rival_of", json_object_get(from, "rival_of"));
}

void last_run_plan(struct head *h, json_t *record, uint64_t version, bool covered, bool unchanged)
{
    const json_t *before = json_object_get(record, FIELD);
    if (is_about(before, h))
        h->run.changed_us = json_get_int(before, "time", 0);
    bool displaces = competes(before, h);
    if (!leaves_record(h) || (displaces && unchanged))
        return;
    int64_t time_us = sys.wall_us();
    if (unchanged && h->at) /* a mirror keeps the run with the later time */
        time_us = json_get_int(before, "time", time_us);
    json_t *run = make_run(h, version, covered, time_us);
    if (displaces) {
        json_object_set(run, "rival", json_object_get(before, "version"));
        json_set_str(run, "rival_of", h->kernel);
    } else if (!strcmp(json_get_str(before, "rival_of", ""), h->kernel)) {
        copy_rival(run, before);
    }
    json_object_set_new(record, FIELD, run);
}

const json_t *last_run_own(const struct head *h)
{
    const json_t *run = json_object_get(h->lineages.value, FIELD);
    return is_about(run, h) ? run : NULL;
}

/* ---- changing it without a version ---- */

struct update {
    struct head *h;
    char cause[STOP_CAUSE_MAX]; /* empty: the kernel claims the record */
    int64_t cell;
    int tries;
};

static void read_for_update(struct update *u);

static void finish_update(struct update *u, const struct err *e)
{
    if (e)
        log_warn("cannot record how to resume a kernel", "kernel", u->h->kernel, "reason", e->msg,
                 NULL);
    assert(u->h->run.writes > 0);
    u->h->run.writes--;
    head_release(u->h);
    free(u);
}

/* The head keeps its older copy of the record: its next publication conflicts and rereads it. */
static void on_updated(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    (void)kv, (void)n;
    struct update *u = arg;
    struct err e = {0};
    if (rc == ERR_CONFLICT && ++u->tries < LINEAGE_TRIES) {
        read_for_update(u);
        return;
    }
    if (rc != 0)
        meta_failed(rc, &e);
    finish_update(u, rc != 0 ? &e : NULL);
}

/* Returns whether the record has changed. */
static bool apply_update(const struct update *u, json_t *record)
{
    const struct head *h = u->h;
    json_t *run = json_object_get(record, FIELD);
    if (!*u->cause) {
        bool same_state = run && (uint64_t)json_get_int(run, "version", 0) == h->at;
        int64_t time_us = same_state ? json_get_int(run, "time", 0) : sys.wall_us();
        autojson json_t *claimed = make_run(h, h->at, h->covered, time_us);
        if (same_state) {
            copy_rival(claimed, run);
            json_object_set(claimed, "fallback", json_object_get(run, "fallback"));
        }
        return !json_equal(run, claimed) && json_object_set(record, FIELD, claimed) == 0;
    }
    if (!is_about(run, h))
        return false;
    if (json_object_get(run, "ended") && stop_cause_resumes(u->cause))
        return false;
    set_end(run, u->cause, u->cell, h->run.last_cell);
    if ((uint64_t)json_get_int(run, "version", 0) == h->at)
        json_set_bool(run, "covered", h->covered);
    return true;
}

static void on_read_for_update(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct update *u = arg;
    struct err e = {0};
    struct record r = {0};
    if (record_read(&r, rc, kv, n, &e) < 0) {
        finish_update(u, &e);
        return;
    }
    if (r.value && apply_update(u, r.value)) {
        record_put(u->h->ls->m, "lineage", u->h->id, r.value, r.revision, on_updated, u);
    } else {
        finish_update(u, NULL);
    }
    record_free(&r);
}

static void read_for_update(struct update *u)
{
    record_get(u->h->ls->m, "lineage", u->h->id, on_read_for_update, u);
}

static void on_open_for_update(void *arg, const struct err *e, struct head *h)
{
    head_release(h); /* the update has a reference of its own */
    if (e)
        finish_update(arg, e);
    else
        read_for_update(arg);
}

static void update(struct head *h, const char *cause, int64_t cell)
{
    if (!leaves_record(h))
        return;
    struct update *u = xcalloc(1, sizeof *u);
    *u = (struct update){.h = h, .cell = cell};
    snprintf(u->cause, sizeof u->cause, "%s", cause);
    h->users++;
    h->run.writes++;
    head_open(h->ls, h->kernel, on_open_for_update, u);
}

static struct head *find_head(const struct lineages *ls, const char *kernel)
{
    list_foreach_entry(struct head, h, &ls->heads, link)
        if (!strcmp(h->kernel, kernel))
            return h;
    return NULL;
}

static void on_open_for_tracking(void *arg, const struct err *e, struct head *h)
{
    (void)arg, (void)e; /* whoever needs the head opens it again, and reports the error */
    head_release(h);
}

void last_run_track(struct lineages *ls, const char *kernel)
{
    if (!find_head(ls, kernel)) /* an earlier daemon started the kernel */
        head_open(ls, kernel, on_open_for_tracking, NULL);
    struct head *h = find_head(ls, kernel);
    assert(h); /* loading never ends inside the call */
    h->held = 1;
    h->run.tracked = true;
}

void last_run_track_open(struct head *h)
{
    h->run.tracked = true;
}

bool last_run_is_tracked(const struct head *h)
{
    return h->run.tracked;
}

void last_run_end(struct lineages *ls, const char *kernel, const char *cause, int64_t cell,
                  int64_t last_cell)
{
    assert(*cause);
    struct head *h = find_head(ls, kernel);
    if (!h || *h->run.cause)
        return;
    snprintf(h->run.cause, sizeof h->run.cause, "%s", cause); /* for saves that are under way */
    h->run.cell = cell;
    h->run.last_cell = last_cell;
    update(h, cause, cell);
}

void last_run_reopen(struct head *h)
{
    h->run.cause[0] = '\0';
}

void last_run_claim(struct head *h)
{
    update(h, "", 0);
}

void last_run_new_process(struct head *h, bool restored)
{
    if (!restored)
        update(h, STOP_RESTARTED, 0);
    else if (last_run_own(h))
        last_run_claim(h);
}

bool last_run_is_writing(const struct lineages *ls, const char *lineage)
{
    list_foreach_entry(const struct head, h, &ls->heads, link)
        if (h->run.writes && (!lineage || !h->id || !strcmp(h->id, lineage)))
            return true;
    return false;
}

/* ---- resuming ---- */

struct reading {
    struct head *h;
    json_t *run;
    last_run_cb cb;
    void *arg;
};

static void finish_reading(struct reading *r, const struct err *e)
{
    r->cb(r->arg, e, e ? NULL : r->run);
    head_release(r->h);
    json_decref(r->run);
    free(r);
}

static void on_file_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct reading *r = arg;
    struct record file = {0};
    if (record_read(&file, rc, kv, n, NULL) == 0 && json_get_bool(file.value, "doubtful", 0))
        json_set_bool(r->run, "doubtful", true);
    record_free(&file);
    finish_reading(r, NULL);
}

/* A kernel that was killed may have checked its variables after its last save. Only its own record
 * has that, and without it they are merely reported as unverified. */
static void on_kernel_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct reading *r = arg;
    struct record kernel = {0};
    if (record_read(&kernel, rc, kv, n, NULL) == 0 && json_get_bool(kernel.value, "covered", 0) &&
        json_get_int(kernel.value, "head", 0) == json_get_int(r->run, "version", 0))
        json_set_bool(r->run, "covered", true);
    record_free(&kernel);
    if (!r->h->ls->notebooks) { /* known by path; only an offline command wrote such a record */
        finish_reading(r, NULL);
        return;
    }
    record_get(r->h->ls->m, "file", r->h->id, on_file_read, r);
}

static void read_kernel(struct reading *r)
{
    record_get(r->h->ls->m, "kernel", json_get_str(r->run, "kernel", ""), on_kernel_read, r);
}

static void on_mirror_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct reading *r = arg;
    struct err e = {0};
    struct record status = {0};
    if (record_read(&status, rc, kv, n, &e) < 0) {
        finish_reading(r, &e);
        return;
    }
    json_object_set(r->run, "mirror", status.value);
    record_free(&status);
    read_kernel(r);
}

static void on_lineage_read(void *arg, int rc, const struct meta_kv *kv, size_t n)
{
    struct reading *r = arg;
    struct err e = {0};
    struct record lineage = {0};
    if (record_read(&lineage, rc, kv, n, &e) < 0) {
        finish_reading(r, &e);
        return;
    }
    if (lineage.value) { /* the branches may have moved since the head was loaded */
        record_free(&r->h->lineages);
        r->h->lineages = lineage;
    }
    const json_t *run = json_object_get(lineage.value, FIELD);
    if (!json_is_object(run)) {
        finish_reading(r, NULL);
        return;
    }
    r->run = json_deep_copy(run);
    if (meta_server(r->h->ls->m)) { /* only the server knows whether newer state is missing */
        autofree char *key = xasprintf(LAST_RUN_MIRROR_PREFIX "%s", r->h->id);
        meta_get(r->h->ls->m, key, 0, on_mirror_read, r);
    } else {
        read_kernel(r);
    }
}

void last_run_read(struct head *h, last_run_cb cb, void *arg)
{
    struct reading *r = xcalloc(1, sizeof *r);
    *r = (struct reading){.h = h, .cb = cb, .arg = arg};
    h->users++;
    record_get(h->ls->m, "lineage", h->id, on_lineage_read, r);
}

void last_run_adopt(struct head *h, const json_t *run)
{
    int64_t version = json_get_int(run, "version", 0);
    head_move(h, version > 0 ? (uint64_t)version : 0);
    h->covered = json_get_bool(run, "covered", 0);
    h->run.damaged = (uint64_t)json_get_int(run, "damaged", 0);
}

void last_run_fall_back(struct head *h, uint64_t version)
{
    uint64_t damaged = h->run.damaged ? h->run.damaged : h->at;
    assert(version < h->at);
    head_move(h, version);
    h->run.damaged = damaged;
}

uint64_t last_run_damaged(const struct head *h)
{
    return h->run.damaged;
}
