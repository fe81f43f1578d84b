#include "mirror/fetch.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "mirror/folder.h"
#include "mirror/thread.h"

#define IDLE_US 1000000 /* after which the cached descriptor is closed */

enum phase { IDLE, REQUESTED, ANSWERED, ABANDONED };

struct fetcher {
    char *folder;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    enum phase phase;
    bool stopping;
    /* The request and its answer; the thread's while the phase is REQUESTED or ABANDONED. */
    char pack[FOLDER_NAME_MAX];
    bool opens;
    struct entry entry;
    char *bytes;
    int result;
    struct err error;
    /* The thread's: opening a file on NFS costs a round trip. */
    char cached[FOLDER_NAME_MAX];
    int fd;
};

static void close_cached(struct fetcher *f)
{
    if (f->fd >= 0)
        close(f->fd);
    f->fd = -1;
}

static int read_entry(struct fetcher *f)
{
    struct stat st;
    if (f->fd < 0 || strcmp(f->cached, f->pack) != 0) {
        close_cached(f);
        f->fd = folder_open(f->folder, f->pack, &f->error);
        memcpy(f->cached, f->pack, sizeof f->cached);
    }
    if (f->fd < 0)
        return ERR_UNAVAILABLE;
    f->bytes = xrealloc(f->bytes, (size_t)f->entry.stored + 1);
    if (pack_pread(f->fd, f->bytes, f->entry.stored, f->entry.offset, &f->error) == 0)
        return 0;
    bool truncated =
        fstat(f->fd, &st) == 0 && (uint64_t)st.st_size < f->entry.offset + f->entry.stored;
    close_cached(f);
    return truncated ? ERR_IO : ERR_UNAVAILABLE;
}

static int open_pack(struct fetcher *f)
{
    int fd = folder_open(f->folder, f->pack, &f->error);
    return fd < 0 ? ERR_UNAVAILABLE : fd;
}

/* Called with the lock held; releases it meanwhile. */
static void answer(struct fetcher *f)
{
    pthread_mutex_unlock(&f->lock);
    int result = f->opens ? open_pack(f) : read_entry(f);
    pthread_mutex_lock(&f->lock);
    if (f->phase == ABANDONED && f->opens && result >= 0) {
        pthread_mutex_unlock(&f->lock);
        close(result);
        pthread_mutex_lock(&f->lock);
    }
    f->result = result;
    f->phase = f->phase == ABANDONED ? IDLE : ANSWERED;
    pthread_cond_broadcast(&f->changed);
}

static void *run(void *arg)
{
    struct fetcher *f = arg;
    int64_t used_us = 0;
    pthread_mutex_lock(&f->lock);
    while (!f->stopping) {
        if (f->phase == REQUESTED || f->phase == ABANDONED) {
            answer(f);
            used_us = sys.mono_us();
        } else if (f->fd < 0) {
            pthread_cond_wait(&f->changed, &f->lock);
        } else if (sys.mono_us() - used_us < IDLE_US) {
            thread_wait(&f->changed, &f->lock, IDLE_US);
        } else {
            pthread_mutex_unlock(&f->lock);
            close_cached(f);
            pthread_mutex_lock(&f->lock);
        }
    }
    pthread_mutex_unlock(&f->lock);
    close_cached(f);
    free(f->bytes);
    free(f->folder);
    free(f);
    return NULL;
}

int fetcher_start(const char *folder, struct fetcher **ret, struct err *e)
{
    struct fetcher *f = xcalloc(1, sizeof *f);
    f->folder = xstrdup(folder);
    f->fd = -1;
    pthread_mutex_init(&f->lock, NULL);
    thread_cond_init(&f->changed);
    int rc = thread_start(run, f, e);
    if (rc < 0) {
        free(f->folder);
        free(f);
        return rc;
    }
    *ret = f;
    return 0;
}

void fetcher_stop(struct fetcher *f)
{
    if (!f)
        return;
    pthread_mutex_lock(&f->lock);
    f->stopping = true;
    pthread_cond_broadcast(&f->changed);
    pthread_mutex_unlock(&f->lock);
}

/* With the lock held. Returns true in the phase ANSWERED. */
static bool await_answer(struct fetcher *f, const char *pack, const struct entry *n)
{
    /* The request in front has a deadline, after which it is abandoned. */
    while (f->phase == REQUESTED || f->phase == ANSWERED)
        pthread_cond_wait(&f->changed, &f->lock);
    if (f->phase == ABANDONED)
        return false;
    snprintf(f->pack, sizeof f->pack, "%s", pack);
    f->opens = !n;
    if (n)
        f->entry = *n;
    f->phase = REQUESTED;
    pthread_cond_broadcast(&f->changed);
    int64_t deadline_us = sys.mono_us() + FETCH_DEADLINE_US;
    while (f->phase == REQUESTED && sys.mono_us() < deadline_us)
        thread_wait(&f->changed, &f->lock, deadline_us - sys.mono_us());
    if (f->phase == REQUESTED)
        f->phase = ABANDONED;
    return f->phase == ANSWERED;
}

static int request(struct fetcher *f, const char *pack, const struct entry *n, struct buf *out,
                   struct err *e)
{
    int rc;
    pthread_mutex_lock(&f->lock);
    if (await_answer(f, pack, n)) {
        rc = f->result;
        if (rc < 0)
            err_set(e, rc, "mirror %s: %s", f->folder, f->error.msg);
        else if (n && buf_append(out, f->bytes, n->stored) < 0)
            rc = err_set(e, ERR_TOO_LARGE, "a chunk of %u bytes", n->stored);
        f->phase = IDLE;
    } else {
        rc = err_set(e, ERR_UNAVAILABLE, "the mirror %s does not respond", f->folder);
    }
    pthread_cond_broadcast(&f->changed);
    pthread_mutex_unlock(&f->lock);
    return rc;
}

int fetch_read(struct fetcher *f, const char *pack, const struct entry *n, struct buf *out,
               struct err *e)
{
    return request(f, pack, n, out, e);
}

int fetch_open(struct fetcher *f, const char *pack, struct err *e)
{
    return request(f, pack, NULL, NULL, e);
}
