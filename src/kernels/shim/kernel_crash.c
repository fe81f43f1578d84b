/* Finds out where native code has crashed a kernel's process.
 *
 * The dying process writes its stacks to <dir>/began.fault (python/reitos/state/common/
 * native_crashes.py). The file counts only if one of faulthandler's signals has ended the process,
 * and it is removed after every exit, so that a later kill shows no stale report. Without the file,
 * as on a full disk, the user learns only the signal. */
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "shim/crash_report.h"
#include "shim/kernel_own.h"

#define DUMP_MAX ((size_t)4 << 20)
#define CELLS_MAX 256 /* frames of older or larger cells lack their number and source */
#define CELL_BYTES_MAX ((size_t)32 << 10)

struct kernel_crash {
    struct jmsg *cells[CELLS_MAX]; /* a ring of execute_input messages */
    size_t oldest;
    bool is_native; /* the last exit */
    struct crash_report report;
};

void kernel_crash_note_cell(struct kernel *k, struct jmsg *input)
{
    struct kernel_crash *crash = k->crash;
    if (jmsg_bytes(input) > CELL_BYTES_MAX)
        return;
    jmsg_unref(crash->cells[crash->oldest]);
    crash->cells[crash->oldest] = jmsg_ref(input);
    crash->oldest = (crash->oldest + 1) % CELLS_MAX;
}

void kernel_crash_note_exit(struct kernel *k, int status)
{
    static const int faults[] = {SIGSEGV, SIGABRT, SIGBUS, SIGFPE, SIGILL};
    kernel_crash_forget(k);
    /* A launcher such as `uv run` reports its child's signal as a shell does. */
    int number = WIFSIGNALED(status) ? WTERMSIG(status) : WEXITSTATUS(status) - 128;
    for (size_t i = 0; i < COUNTOF(faults); i++)
        k->crash->is_native |= number == faults[i];
}

/* Returns the cells as crash_report_make() takes them. */
static json_t *list_cells(const struct kernel *k, int64_t running_count)
{
    json_t *cells = json_array();
    json_t *content = NULL;
    for (size_t i = 0; i < CELLS_MAX; i++) {
        const struct jmsg *input = k->crash->cells[(k->crash->oldest + i) % CELLS_MAX];
        if (input && jmsg_json(input, JPART_CONTENT, &content, NULL) == 0)
            json_array_append_new(cells, content);
    }
    /* A cell that crashes at once has not sent its execute_input. */
    const struct jmsg *running = execq_running(k->queue);
    if (running && jmsg_json(running, JPART_CONTENT, &content, NULL) == 0) {
        json_set_int(content, "execution_count", running_count);
        json_array_append_new(cells, content);
    }
    return cells;
}

void kernel_crash_read(struct kernel *k)
{
    autofree char *path = xasprintf("%s/began.fault", k->files.dir);
    autobuf struct buf dump = BUF_INIT(DUMP_MAX);
    if (k->crash->is_native && fs_read_path(path, DUMP_MAX, &dump, NULL) >= 0) {
        autojson json_t *cells = list_cells(k, k->execution_count + !execq_started(k->queue));
        crash_report_clear(&k->crash->report);
        k->crash->report = crash_report_make(buf_str(&dump), cells);
    }
    IGNORE_RESULT(unlink(path)); /* kernels of other languages have none */
}

const char *kernel_crash_text(const struct kernel *k)
{
    return k->crash->report.text;
}

void kernel_crash_set_environment(const struct kernel *k, json_t *env)
{
    const char *place = k->crash->report.place;
    json_object_del(env, "REITOS_STATE_CRASHED_AT");
    if (k->next.restore && k->crash->is_native)
        json_set_str(env, "REITOS_STATE_CRASHED_AT", place ? place : "");
}

void kernel_crash_forget(struct kernel *k)
{
    k->crash->is_native = false;
    crash_report_clear(&k->crash->report);
}

void kernel_crash_init(struct kernel *k)
{
    k->crash = xcalloc(1, sizeof *k->crash);
}

void kernel_crash_free(struct kernel *k)
{
    kernel_crash_forget(k);
    for (size_t i = 0; i < CELLS_MAX; i++)
        jmsg_unref(k->crash->cells[i]);
    free(k->crash);
}
