/* The encoder lists frames, and then starts a thread. The thread takes a descriptor table of its
 * own, so that the notebook can neither close the socket nor pass it to a forked worker, and starts
 * the clone if there are frames for one. Only then does the kernel continue. The thread waits for
 * the clone, sends the staged frames, ends the stream and frees the snapshot.
 *
 * The daemon publishes nothing from a stream without an end. Every failure therefore just frees the
 * snapshot and closes the socket: the daemon is gone, stalls or refuses the data, the clone is
 * killed, or the notebook needs the memory. The daemon then reports the save as failed.
 *
 * A shared stream needs no thread: its frames are laid out in the staging area (handover.h).
 */
#include "sender.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/close_fds.h"
#include "base/sys.h"
#include "memory_sample.h"
#include "memory_use.h"
#include "sender_clone.h"
#include "staging.h"
#include "state/image.h"
#include "watchdog.h"

#define NAME "reitos-sender"                    /* as in proc/ksender.c */
#define FRAME_BYTES ((size_t)128 * STATE_PIECE) /* the clone releases memory frame by frame */
#define MEMORY_CHECK_US 5000

enum phase { IDLE, LISTING, SENDING };

/* While it is SENDING, all but the first two fields belong to the thread. */
static struct {
    pid_t owner;
    _Atomic enum phase phase;
    int error; /* of the last save */
    struct staging staging;
    uint64_t serial; /* of a shared stream, or 0 */
    struct slice *frames;
    size_t count, capacity, cloned; /* the first `cloned` frames are the clone's */
    struct frame_writer writer;
    sem_t started;
    bool has_started;
    pid_t clone;
    uint64_t memory_max;
    int64_t checked_us;
} sender;

/* A forked process has neither the thread nor the staging area. */
static enum phase current_phase(void)
{
    if (sender.owner != getpid()) {
        memset(&sender, 0, sizeof sender);
        sender.owner = getpid();
    }
    return sender.phase;
}

/* A forked worker must neither hide the kernel's death nor keep the area's memory. */
static void close_in_child(void)
{
    own_fd_close(&sender.staging.socket);
    own_fd_close(&sender.staging.file);
}

static void finish(int error)
{
    assert(sender.phase != IDLE);
    if (error) /* the socket may still refer to its pages */
        staging_release(&sender.staging);
    else
        staging_finish(&sender.staging);
    free(STEAL(sender.frames));
    sender.count = sender.capacity = sender.cloned = 0;
    sender.error = error;
    sender.phase = IDLE;
}

static int send_from(const struct frame_writer *w, size_t first)
{
    int error = 0;
    for (size_t i = first; i < sender.count && !error; i++)
        error = frame_writer_send(w, sender.frames[i].data, sender.frames[i].len);
    if (!error)
        error = frame_writer_drain(w);
    return error ? error : frame_writer_send(w, NULL, 0);
}

/* ---- the thread ---- */

/* Pages that the clone still shares count twice, because the kernel may write to them. */
static int check_memory(void *unused)
{
    (void)unused;
    if (sys.mono_us() - sender.checked_us < MEMORY_CHECK_US)
        return 0;
    sender.checked_us = sys.mono_us();
    uint64_t clones = sender.clone ? anonymous_bytes(sender.clone) : 0;
    return anonymous_bytes(sender.owner) + clones > sender.memory_max ? ENOMEM : 0;
}

static bool take_snapshot(struct frame_writer *w)
{
    if (prctl(PR_SET_NAME, NAME) < 0 || !close_fds_in_thread(w->fd))
        return false;
    w->check = check_memory;
    frame_writer_use_references(w);
    sender.memory_max += anonymous_bytes(sender.owner);
    sender.clone = sender.cloned ? sender_clone_start(w, sender.frames, sender.cloned) : 0;
    return sender.clone >= 0;
}

static void *run_thread(void *unused)
{
    struct frame_writer w = sender.writer;
    bool has_started = sender.has_started = take_snapshot(&w);
    sem_post(&sender.started);
    if (!has_started)
        return unused;
    int error = sender.clone ? sender_clone_wait(sender.clone, &w) : 0;
    sender.clone = 0;
    finish(error ? error : send_from(&w, sender.cloned));
    shutdown(w.fd, SHUT_WR); /* only now, so that the error is known when the daemon answers */
    return unused;
}

/* ---- for the encoder ---- */

static bool stage_number(uint64_t number)
{
    char *space = staging_take(&sender.staging, sizeof number);
    if (space)
        put_le64(space, number);
    return space != NULL;
}

bool sender_begin(size_t staged, bool keep, uint64_t spare, uint64_t serial)
{
    struct staging *s = &sender.staging;
    if (current_phase() != IDLE)
        return false;
    if (!serial && s->file.is_set && !s->is_held) /* new private pages are faster */
        staging_release(s);
    if (!staging_reserve(s, serial ? staging_shared_size(staged) : staged, keep))
        return false;
    if (serial && (!s->file.is_set || !stage_number(0))) /* the place of the serial number */
        return false;
    sender.serial = serial;
    sender.memory_max = spare;
    sender.phase = LISTING;
    return true;
}

static void add_frames(const char *data, size_t len)
{
    assert(sender.phase == LISTING);
    if (sender.serial)
        return;
    for (size_t at = 0; at < len; at += FRAME_BYTES) {
        if (sender.count == sender.capacity) {
            sender.capacity = 2 * sender.capacity + 64;
            sender.frames = xrealloc(sender.frames, sender.capacity * sizeof *sender.frames);
        }
        sender.frames[sender.count++] = (struct slice){data + at, Py_MIN(FRAME_BYTES, len - at)};
    }
}

void sender_add_cloned(const void *data, size_t len)
{
    assert(sender.cloned == sender.count && !sender.serial);
    add_frames(data, len);
    sender.cloned = sender.count;
}

int sender_add_staged(const void *data, size_t len)
{
    if (sender.serial && !stage_number(len))
        return ENOBUFS;
    const void *copy = staging_copy(&sender.staging, data, len);
    if (!copy)
        return ENOBUFS;
    add_frames(copy, len);
    return 0;
}

void sender_flush(void)
{
    assert(sender.phase == LISTING);
    staging_flush(&sender.staging);
}

char *sender_add_space(size_t len)
{
    if (sender.serial && !stage_number(len))
        return NULL;
    char *space = staging_take(&sender.staging, len);
    if (space)
        add_frames(space, len);
    return space;
}

static bool start_thread(void)
{
    pthread_t thread;
    sender.has_started = false;
    sem_init(&sender.started, 0, 0);
    if (!start_without_signals(&thread, run_thread, NULL))
        return false;
    pthread_detach(thread);
    while (sem_wait(&sender.started) < 0) /* the thread waits for nothing before it posts */
        assert(errno == EINTR);
    return sender.has_started;
}

static int hand_over(void)
{
    int socket = stage_number(0) ? fcntl(sender.writer.fd, F_DUPFD_CLOEXEC, 0) : -1;
    if (socket < 0) {
        finish(0);
        return ENOBUFS;
    }
    staging_hand_over(&sender.staging, sender.serial, socket);
    sender.error = 0;
    sender.phase = IDLE;
    return 0;
}

int sender_start(const struct frame_writer *w)
{
    sender_flush();
    sender.writer = *w;
    if (sender.serial)
        return hand_over();
    sender.phase = SENDING;
    if (start_thread())
        return 0;
    int error = send_from(w, 0);
    finish(0);
    return error;
}

void sender_cancel(void)
{
    assert(sender.phase == LISTING);
    finish(0);
}

/* ---- for Python ---- */

static PyObject *sender_status(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() != IDLE)
        return PyLong_FromLong(EINPROGRESS);
    return PyLong_FromLong(sender.staging.has_given_up ? ENOMEM : sender.error);
}

static enum handover current_handover(void)
{
    return current_phase() == IDLE ? handover_state(&sender.staging.socket) : HANDOVER_NONE;
}

static PyObject *handover_status(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    return PyLong_FromLong(current_handover());
}

static PyObject *write_parked(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() == IDLE)
        handover_write(&sender.staging.socket);
    Py_RETURN_NONE;
}

static PyObject *withdraw_parked(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    return PyBool_FromLong(current_phase() == IDLE && handover_withdraw(&sender.staging.socket));
}

struct progress {
    off_t offset;
    int stalled_ms;
};

/* Call it every millisecond. A daemon that has stalled is left alone with the area. */
static bool is_daemon_reading(struct progress *p)
{
    if (current_handover() != HANDOVER_WRITING)
        return false;
    off_t offset = lseek(own_fd_get(&sender.staging.file), 0, SEEK_CUR);
    *p = (struct progress){offset, offset == p->offset ? p->stalled_ms + 1 : 0};
    if (p->stalled_ms <= sender.writer.timeout_ms)
        return true;
    staging_release(&sender.staging);
    sender.error = ETIMEDOUT;
    return false;
}

static PyObject *await_sender(PyObject *self, PyObject *args)
{
    struct pollfd stop = {.events = POLLIN};
    (void)self;
    if (!PyArg_ParseTuple(args, "i:await_sender", &stop.fd))
        return NULL;
    struct progress progress = {0};
    /* Each of the thread's waits has a deadline. */
    while (current_phase() == SENDING || is_daemon_reading(&progress)) {
        if (poll(&stop, 1, 1) > 0)
            Py_RETURN_FALSE;
        if (watchdog_check() < 0)
            return NULL;
    }
    Py_RETURN_TRUE;
}

static bool parse_groups(PyObject *list, struct memory_groups *ret)
{
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(list) && i < MEMORY_GROUPS_MAX; i++) {
        const char *folder;
        int is_v2;
        unsigned long long limit;
        if (!PyArg_Parse(PyList_GET_ITEM(list, i), "(ypK)", &folder, &is_v2, &limit))
            return false;
        struct memory_group *group = &ret->list[ret->count++];
        snprintf(group->folder, sizeof group->folder, "%s", folder);
        group->is_v2 = is_v2;
        group->limit = limit;
    }
    return true;
}

static PyObject *hold_staging(PyObject *self, PyObject *args)
{
    unsigned long long bytes, spare;
    PyObject *list = NULL;
    int share = 0;
    (void)self;
    if (!PyArg_ParseTuple(args, "KK|O!p:hold_staging", &bytes, &spare, &PyList_Type, &list, &share))
        return NULL;
    autofree struct memory_groups *groups = xcalloc(1, sizeof *groups);
    if (list && !parse_groups(list, groups))
        return NULL;
    bool is_idle = current_phase() == IDLE;
    if (bytes == 0)
        sender.staging.is_held = false;
    else if (is_idle)
        staging_hold(&sender.staging, bytes, spare, STEAL(groups), share);
    return PyBool_FromLong(is_idle);
}

static PyObject *lock_staging(PyObject *self, PyObject *args)
{
    unsigned long long address, len;
    (void)self;
    if (!PyArg_ParseTuple(args, "KK:lock_staging", &address, &len))
        return NULL;
    if (current_phase() != LISTING)
        Py_RETURN_FALSE;
    return PyBool_FromLong(staging_lock(&sender.staging, (char *)(uintptr_t)address, len));
}

static PyObject *unlock_staging(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() == LISTING)
        staging_unlock(&sender.staging);
    Py_RETURN_NONE;
}

static PyObject *staging_area(PyObject *self, PyObject *unused)
{
    const struct staging *s = &sender.staging;
    (void)self, (void)unused;
    if (current_phase() != IDLE)
        Py_RETURN_NONE;
    return Py_BuildValue("(KnNni)", (unsigned long long)(uintptr_t)s->base, (Py_ssize_t)s->size,
                         PyBool_FromLong(s->is_held), (Py_ssize_t)s->resident,
                         own_fd_get(&s->file));
}

static PyObject *release_staging(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() != IDLE || current_handover() != HANDOVER_NONE)
        Py_RETURN_FALSE;
    staging_release(&sender.staging);
    Py_RETURN_TRUE;
}

int sender_register(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"sender_status", sender_status, METH_NOARGS,
         "sender_status(): EINPROGRESS, or 0 or the errno value of the last background save."},
        {"await_sender", await_sender, METH_VARARGS,
         "await_sender(stop_fd): holds the GIL. False if the descriptor became readable first."},
        {"handover_status", handover_status, METH_NOARGS, "handover_status(): see handover.h."},
        {"write_parked", write_parked, METH_NOARGS, "write_parked(): see handover.h."},
        {"withdraw_parked", withdraw_parked, METH_NOARGS, "withdraw_parked(): see handover.h."},
        {"hold_staging", hold_staging, METH_VARARGS,
         "hold_staging(bytes, spare, groups=[], share=False): see staging.h. False if it is in use."
         " 0 bytes end the hold. A control group is (folder in bytes, is version 2, limit)."},
        {"lock_staging", lock_staging, METH_VARARGS,
         "lock_staging(address, size): see staging.h. False outside a save."},
        {"unlock_staging", unlock_staging, METH_NOARGS, "unlock_staging(): see staging.h."},
        {"staging_area", staging_area, METH_NOARGS,
         "staging_area(): the fields of sender.StagingArea, or None if it is in use."},
        {"release_staging", release_staging, METH_NOARGS,
         "release_staging(): frees the staging area. False if it is in use."},
        {NULL, NULL, 0, NULL},
    };
    if (pthread_atfork(NULL, NULL, close_in_child) != 0) {
        PyErr_NoMemory();
        return -1;
    }
    if (PyModule_AddStringConstant(module, "SENDER_NAME", NAME) < 0 ||
        memory_sample_register(module) < 0)
        return -1;
    return PyModule_AddFunctions(module, methods);
}
