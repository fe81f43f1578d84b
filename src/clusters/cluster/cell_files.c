#include "cluster/cell_files.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/io/loop.h"

#define EXAMINE_MS 20000

struct examination {
    json_t *paths, *signatures;  /* only the worker uses them until it is done */
    struct loop_timer *deadline; /* NULL once `done` has been called */
    cell_files_fn *done;
    void *arg;
};

static json_t *signature_of(const char *path)
{
    struct statx status;
    /* An NFS client would otherwise answer from its cache, for up to a minute. */
    if (!path || statx(AT_FDCWD, path, AT_STATX_FORCE_SYNC, STATX_BASIC_STATS, &status) < 0)
        return json_string("");
    if (S_ISDIR(status.stx_mode))
        return json_string("folder");
    if (!S_ISREG(status.stx_mode))
        return json_string("");
    return json_sprintf("%llu %lld.%09u", (unsigned long long)status.stx_size,
                        (long long)status.stx_mtime.tv_sec, status.stx_mtime.tv_nsec);
}

static void examine(void *arg)
{
    struct examination *x = arg;
    json_foreach_item(path, x->paths)
        json_array_append_new(x->signatures, signature_of(json_string_value(path)));
}

static void report(struct examination *x, json_t *signatures)
{
    if (!x->deadline)
        return;
    x->deadline = loop_timer_stop(x->deadline);
    x->done(x->arg, signatures);
}

static void on_late(void *arg)
{
    report(arg, NULL);
}

static void on_examined(void *arg)
{
    autofree struct examination *x = arg;
    report(x, x->signatures);
    json_decref(x->paths);
    json_decref(x->signatures);
}

void cell_files_examine(uv_loop_t *loop, const json_t *paths, cell_files_fn *done, void *arg)
{
    struct examination *x = xcalloc(1, sizeof *x);
    *x = (struct examination){
        .paths = json_deep_copy(paths), .signatures = json_array(), .done = done, .arg = arg};
    x->deadline = loop_timer_start(loop, EXAMINE_MS, 0, on_late, x);
    loop_work(loop, examine, on_examined, x);
}

const char *cell_files_find_difference(const json_t *paths, const json_t *at_source,
                                       const json_t *at_target)
{
    for (size_t i = 0; i < json_array_size(paths); i++) {
        const json_t *expected = json_array_get(at_source, i);
        if (json_string_length(expected) && !json_equal(expected, json_array_get(at_target, i)))
            return json_string_value(json_array_get(paths, i));
    }
    return NULL;
}
