#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "history/stateask.h"
#include "history/statechan_own.h"
#include "history/statecodes.h"
#include "state/image.h"
#include "state/tree.h"
#include "state/version.h"
#include "store/ceiling.h"
#include "store/probe.h"
#include "store/remote.h"

#define SEALS (F_SEAL_WRITE | F_SEAL_GROW | F_SEAL_SHRINK)
#define CHECK_RECORDS 64 /* between releases of the pages that they lie in */

struct statejob *statejob_new(struct store *s, void *owner, enum statejob_kind kind)
{
    struct statejob *j = xcalloc(1, sizeof *j);
    j->store = s;
    j->owner = owner;
    j->kind = kind;
    j->record_fd = j->image_fd = j->image.fd = -1;
    j->base = -1;
    list_init(&j->link);
    return j;
}

void statejob_free(struct statejob *j)
{
    if (j->record_fd >= 0)
        close(j->record_fd);
    if (j->image_fd >= 0)
        close(j->image_fd);
    stateask_unmap(&j->image);
    json_decref(j->question);
    json_decref(j->model_files);
    json_decref(j->origin);
    upload_free(j->upload);
    store_end(j->batch);
    free(j);
}

struct mapped {
    void *p;
    size_t len;
};

static void unmap(struct mapped *m)
{
    if (m->p)
        munmap(m->p, m->len);
}

/* Only what nobody can change or cut off any more: a read past a shortened file would kill us. */
static int map_sealed(int fd, size_t max, struct mapped *ret, struct err *e)
{
    struct stat st;
    int seals = fcntl(fd, F_GET_SEALS);
    if (seals < 0 || (seals & SEALS) != SEALS)
        return err_set(e, ERR_PROTOCOL, "the kernel sent a file that is not sealed");
    if (fstat(fd, &st) < 0)
        return err_errno(e, errno, "state of a kernel");
    if (st.st_size <= 0 || (uint64_t)st.st_size > max)
        return err_set(e, ERR_TOO_LARGE, "the kernel sent %lld bytes, the limit is %zu",
                       (long long)st.st_size, max);
    /* Before 6.7, Linux refuses even a read-only MAP_SHARED of a write-sealed file. */
    void *p = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
    if (p == MAP_FAILED)
        return err_errno(e, errno, "mapping the state of a kernel");
    *ret = (struct mapped){p, (size_t)st.st_size};
    return 0;
}

static int read_record(int fd, json_t **ret, struct err *e)
{
    struct mapped m = {0};
    int rc = map_sealed(fd, VERSION_RECORD_MAX, &m, e);
    if (rc < 0)
        return rc;
    rc = json_parse(m.p, m.len, ret, e);
    unmap(&m);
    return rc < 0 ? rc : version_check(*ret, e);
}

static int check_segment(struct store_batch *b, const struct state_image *img, uint32_t i,
                         struct err *e)
{
    const uint8_t *records = state_image_bytes(img) + state_image_seg(img, i)->offset;
    struct state_walk walk = {0};
    int rc;
    do {
        uint64_t from = walk.at;
        rc = state_image_walk(img, i, &walk, CHECK_RECORDS, e);
        store_stream_consumed(b, records + from, walk.at - from);
    } while (rc > 0);
    return rc;
}

static int put_image(struct statejob *j, const struct mapped *m, const struct chunk_id *base,
                     const struct state_stream *stream, struct matcher *matcher,
                     struct chunk_id *ret, struct err *e)
{
    struct state_image *img = NULL;
    int rc = state_image_open(m->p, m->len, &img, e);
    if (rc < 0)
        return rc;
    for (uint32_t i = 0; i < state_image_segs(img) && rc == 0; i++)
        rc = check_segment(j->batch, img, i, e);
    if (rc == 0)
        rc = state_tree_put_streamed(j->batch, img, base, stream, matcher, j->cache, ret, e);
    state_image_close(img);
    return rc;
}

static int put_state(struct statejob *j, const struct chunk_id *base,
                     const struct state_stream *stream, struct matcher *matcher,
                     struct chunk_id *ret, struct err *e)
{
    struct mapped image = {0};
    if (j->coalesced) {
        if (!base)
            return err_set(e, ERR_PROTOCOL, "a coalesced cell needs a base version");
        *ret = *base; /* a crash at this version restores the last saved state */
        return 0;
    }
    int rc = map_sealed(j->image_fd, SIZE_MAX / 2, &image, e);
    if (rc < 0)
        return rc;
    j->bytes = image.len + (stream ? state_stream_bytes(stream) : 0);
    store_stream_from(j->batch, image.p, image.len);
    rc = put_image(j, &image, base, stream, matcher, ret, e);
    store_stream_from(j->batch, NULL, 0);
    unmap(&image);
    return rc;
}

/* Fails, having written nothing, if the image exceeds the free space. Its size does not tell:
 * parts may be stored already, compress well, or be in model files. */
static int check_space(struct statejob *j, const struct chunk_id *base, json_t *offer,
                       struct err *e)
{
    struct stat image;
    struct chunk_id tree;
    if (fstat(j->image_fd, &image) < 0)
        return err_errno(e, errno, "state of a kernel");
    if ((uint64_t)image.st_size <= store_room(j->store))
        return 0;
    struct matcher *matcher = matcher_new(offer);
    store_dry_run_begin(j->batch, 0);
    int rc = put_state(j, base, NULL, matcher, &tree, e);
    store_dry_run_end(j->batch);
    matcher_free(matcher);
    return rc;
}

/* A version is not durable if the mirror has lost chunks that it shares with its base. After the
 * failure, the kernel saves everything from memory. */
static int check_shared_chunks(struct statejob *j, struct err *e)
{
    int rc = remote_is_needed(j->store, &j->body, e);
    j->needs_mirror = rc != 0;
    return rc < 0 ? rc : 0;
}

static int save(struct statejob *j, struct err *e)
{
    autojson json_t *record = NULL;
    struct version base = {0};
    struct chunk_id tree;
    const struct state_stream *stream = NULL;
    int rc = read_record(j->record_fd, &record, e);
    if (rc >= 0 && j->base >= 0)
        rc = version_get(j->store, &j->before, &base, e);
    version_free(&base);
    if (rc >= 0 && j->upload)
        rc = upload_take(j->upload, &j->batch, &stream, e);
    if (rc < 0)
        return rc;
    j->coalesced = json_get_bool(record, "coalesced", 0);
    if (!j->batch)
        j->batch = store_begin(j->store);
    const struct chunk_id *base_tree = j->base >= 0 ? &base.tree : NULL;
    json_t *offer = json_object_get(record, "model_files");
    if (!stream && (rc = check_space(j, base_tree, offer, e)) < 0)
        return rc;
    struct matcher *own = matcher_new(offer);
    struct matcher *matcher = stream ? state_stream_matcher(stream) : own;
    json_object_del(record, "model_files");
    json_object_set(record, "origin", j->origin);
    rc = put_state(j, base_tree, stream, matcher, &tree, e);
    j->model_files = matcher_dependencies(matcher);
    matcher_free(own);
    if (store_dry_run_end(j->batch) && rc == 0) {
        j->code = STATECODE_MEASURED;
        rc = err_set(e, ERR_BUSY, "space is short, so it was only measured; the next save has it");
    }
    if (rc == 0)
        rc = version_put(j->batch, record, &tree, &j->body, e);
    if (rc == 0 && j->needs_mirror && !j->coalesced)
        rc = check_shared_chunks(j, e);
    if (rc == 0)
        rc = store_sync(j->batch, e);
    if (rc < 0)
        store_drop(j->batch);
    return rc;
}

/* A save refers to chunks of earlier ones. The kernel follows a failed save with a complete one. */
static void explain_missing_data(struct err *e)
{
    struct err cause = *e;
    err_set(e, ERR_NOT_FOUND,
            "earlier saved data is missing, so all variables will be saved again; "
            "check the older versions with `reitos store verify` (%s)",
            cause.msg);
}

void statejob_save(void *arg)
{
    struct statejob *j = arg;
    if (save(j, &j->e) >= 0)
        j->e.code = 0;
    else if (store_is_over_ceiling(j->batch) || upload_is_over_budget(j->upload))
        j->code = STATECODE_OVER_BUDGET;
    else if (j->e.code == ERR_NOT_FOUND)
        explain_missing_data(&j->e);
}

int statejob_text_file(const json_t *v, struct err *e)
{
    autofree char *text = json_text(v);
    autofd int fd = memfd_create("reitos-answer", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd < 0)
        return err_errno(e, errno, "answering a kernel");
    int rc = fs_write_all(fd, text, strlen(text), e);
    return rc < 0 ? rc : STEAL_FD(fd);
}

void statejob_probe(void *arg)
{
    struct statejob *j = arg;
    struct mapped record = {0};
    if (map_sealed(j->record_fd, VERSION_RECORD_MAX, &record, &j->e) < 0)
        return;
    unmap(&record);
    autojson json_t *empty = json_object();
    autofd int answer = statejob_text_file(empty, &j->e); /* a restore needs such a file */
    if (answer >= 0 && store_probe(j->store, &j->e) == 0)
        j->e.code = 0;
}

static int restore(struct statejob *j, struct err *e)
{
    struct version v = {0};
    int rc = version_get(j->store, &j->body, &v, e);
    if (rc == 0)
        rc = j->record_fd = statejob_text_file(v.record, e);
    version_free(&v);
    return rc < 0 ? rc : stateask_map(j->store, &j->body, &j->image, e);
}

void statejob_restore(void *arg)
{
    struct statejob *j = arg;
    if (restore(j, &j->e) >= 0)
        j->e.code = 0;
}
