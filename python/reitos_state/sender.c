/* The encoder lists frames, and then starts a thread. The thread takes a descriptor table of its
 * own, so that the notebook can neither close the socket nor pass it to a forked worker, and starts
 * the clone if there are frames for one. Only then does the kernel continue. The thread waits for
 * the clone, sends the staged frames, ends the stream and frees the snapshot.
 *
 * The daemon publishes nothing from a stream without an end. Every failure therefore just frees the
 * snapshot and closes the socket: the daemon is gone, stalls or refuses the data, the clone is
 * killed, or the notebook needs the memory. The daemon then reports the save as failed.
 *
 * A shared stream needs no thread: its frames are laid out in the staging area (handover.h). A save
 * that is to replace a parked one uses a second area, and the two change roles if it succeeds.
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
    struct staging areas[2];
    bool current;      /* the index of the area of the last or running save */
    bool is_replacing; /* the other area has the parked save that the running one is to replace */
    uint64_t serial;   /* of a shared stream, or 0 */
    struct slice *frames;
    size_t count, capacity, cloned; /* the first `cloned` frames are the clone's */
    struct frame_writer writer;
    sem_t started;
    bool has_started;
    pid_t clone;
    uint64_t memory_max;
    int64_t checked_us;
} sender;

static struct staging *area(void)
{
    return &sender.areas[sender.current];
}

static struct staging *other_area(void)
{
    return &sender.areas[!sender.current];
}

/* Returns the socket of the save that the daemon would write if this process died. */
static const struct own_fd *parked_socket(void)
{
    return sender.is_replacing ? &other_area()->socket : &area()->socket;
}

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
    for (size_t i = 0; i < COUNTOF(sender.areas); i++) {
        own_fd_close(&sender.areas[i].socket);
        own_fd_close(&sender.areas[i].file);
    }
}

static void finish(int error)
{
    assert(sender.phase != IDLE);
    if (error) /* the socket may still refer to its pages */
        staging_release(area());
    else
        staging_finish(area());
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
    char *space = staging_take(area(), sizeof number);
    if (space)
        put_le64(space, number);
    return space != NULL;
}

bool sender_begin(size_t staged, bool keep, uint64_t spare, uint64_t serial)
{
    struct staging *s = area();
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
    const void *copy = staging_copy(area(), data, len);
    if (!copy)
        return ENOBUFS;
    add_frames(copy, len);
    return 0;
}

void sender_flush(void)
{
    assert(sender.phase == LISTING);
    staging_flush(area());
}

char *sender_add_space(size_t len)
{
    if (sender.serial && !stage_number(len))
        return NULL;
    char *space = staging_take(area(), len);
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
    staging_hand_over(area(), sender.serial, socket);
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
    return PyLong_FromLong(area()->has_given_up ? ENOMEM : sender.error);
}

static enum handover current_handover(void)
{
    return current_phase() == IDLE ? handover_state(&area()->socket) : HANDOVER_NONE;
}

static bool has_parked_socket(void)
{
    return current_phase() == IDLE || sender.is_replacing;
}

static PyObject *handover_status(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    return PyLong_FromLong(has_parked_socket() ? handover_state(parked_socket()) : HANDOVER_NONE);
}

static PyObject *write_parked(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (has_parked_socket())
        handover_write(parked_socket());
    Py_RETURN_NONE;
}

static PyObject *withdraw_parked(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    return PyBool_FromLong(current_phase() == IDLE && handover_withdraw(&area()->socket));
}

static PyObject *begin_replacement(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_handover() != HANDOVER_PARKED)
        Py_RETURN_FALSE;
    assert(!sender.is_replacing);
    sender.is_replacing = true;
    sender.current = !sender.current;
    Py_RETURN_TRUE;
}

static PyObject *end_replacement(PyObject *self, PyObject *is_accepted)
{
    (void)self;
    bool is_parked = current_handover() == HANDOVER_PARKED;
    if (!sender.is_replacing) /* in a forked process */
        Py_RETURN_FALSE;
    assert(sender.phase == IDLE);
    sender.is_replacing = false;
    if (is_accepted == Py_True && is_parked && handover_withdraw(&other_area()->socket))
        Py_RETURN_TRUE;
    handover_write(&other_area()->socket);
    handover_withdraw(&area()->socket);
    staging_release(area());
    sender.current = !sender.current;
    Py_RETURN_FALSE;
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
    off_t offset = lseek(own_fd_get(&area()->file), 0, SEEK_CUR);
    *p = (struct progress){offset, offset == p->offset ? p->stalled_ms + 1 : 0};
    if (p->stalled_ms <= sender.writer.timeout_ms)
        return true;
    staging_release(area());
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

/* Prepares the second area once a save is parked, and keeps it for as long as it fits. */
static void hold_other_area(size_t bytes, uint64_t spare, const struct memory_groups *groups,
                            bool fits)
{
    struct staging *other = other_area();
    if (!fits || !area()->file.is_set || !area()->is_held) {
        staging_release(other);
        return;
    }
    if (!other->base && current_handover() != HANDOVER_PARKED)
        return;
    staging_hold(other, bytes, spare, memcpy(xmalloc(sizeof *groups), groups, sizeof *groups),
                 true);
    if (!other->file.is_set)
        staging_release(other);
}

static PyObject *hold_staging(PyObject *self, PyObject *args)
{
    unsigned long long bytes, spare;
    PyObject *list = NULL;
    int share = 0, fits_two = 0;
    (void)self;
    if (!PyArg_ParseTuple(args, "KK|O!pp:hold_staging", &bytes, &spare, &PyList_Type, &list, &share,
                          &fits_two))
        return NULL;
    autofree struct memory_groups *groups = xcalloc(1, sizeof *groups);
    if (list && !parse_groups(list, groups))
        return NULL;
    bool is_idle = current_phase() == IDLE;
    if (bytes == 0) {
        area()->is_held = false;
        other_area()->is_held = false;
    } else if (is_idle) {
        struct memory_groups same = *groups;
        staging_hold(area(), bytes, spare, STEAL(groups), share);
        if (!sender.is_replacing)
            hold_other_area(bytes, spare, &same, fits_two);
    }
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
    return PyBool_FromLong(staging_lock(area(), (char *)(uintptr_t)address, len));
}

static PyObject *unlock_staging(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() == LISTING)
        staging_unlock(area());
    Py_RETURN_NONE;
}

static PyObject *staging_area(PyObject *self, PyObject *unused)
{
    const struct staging *s = area();
    (void)self, (void)unused;
    if (current_phase() != IDLE)
        Py_RETURN_NONE;
    return Py_BuildValue("(KnNnin)", (unsigned long long)(uintptr_t)s->base, (Py_ssize_t)s->size,
                         PyBool_FromLong(s->is_held), (Py_ssize_t)s->resident, own_fd_get(&s->file),
                         (Py_ssize_t)other_area()->resident);
}

static PyObject *release_staging(PyObject *self, PyObject *unused)
{
    (void)self, (void)unused;
    if (current_phase() != IDLE || current_handover() != HANDOVER_NONE || sender.is_replacing)
        Py_RETURN_FALSE;
    staging_release(area());
    staging_release(other_area());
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
        {"begin_replacement", begin_replacement, METH_NOARGS,
         "begin_replacement(): gives the next save the other area. False unless one is parked."},
        {"end_replacement", end_replacement, METH_O,
         "end_replacement(is_accepted): True if the new save has taken the parked one's place. "
         "Otherwise the daemon writes the parked one, and never the new one."},
        {"hold_staging", hold_staging, METH_VARARGS,
         "hold_staging(bytes, spare, groups=[], share=False, fits_two=False): see staging.h. False "
         "if it is in use. 0 bytes end the hold. A control group is (folder in bytes, is version "
         "2, limit)."},
        {"lock_staging", lock_staging, METH_VARARGS,
         "lock_staging(address, size): see staging.h. False outside a save."},
        {"unlock_staging", unlock_staging, METH_NOARGS, "unlock_staging(): see staging.h."},
        {"staging_area", staging_area, METH_NOARGS,
         "staging_area(): the fields of sender.StagingArea, or None if it is in use."},
        {"release_staging", release_staging, METH_NOARGS,
         "release_staging(): frees the staging area. False if it is in use."},
        {0},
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
