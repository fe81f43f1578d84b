#include "gate/client.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "gate/boundaries.h"
#include "gate/claims.h"
#include "gate/command_line.h"
#include "gate/connection.h"
#include "gate/device_cache.h"
#include "gate/meter.h"
#include "gate/offload.h"
#include "gate/returning.h"
#include "gate/self_restore.h"
#include "gate/trim.h"
#include "gate/visible.h"

static struct gate_page private_page;
struct gate_page *_Atomic client_page = &private_page;

static pthread_mutex_t request_lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool initialized, gated, has_context, host_memory_mapped, exiting, growing;
static atomic_bool cancelled; /* an interrupt has made a call fail */
static atomic_bool claiming;  /* see claims.h */
static atomic_uint epoch, admissions, device_count, capture_queries;
static GATE_THREAD_LOCAL bool copying, locking_staging, trimming, no_queue;
/* Constant once `device_count` is set. */
static char home_devices[GATE_TEXT_MAX], initial_setting[GATE_TEXT_MAX];
static bool had_setting;

void client_report(const char *text)
{
    if (*text)
        dprintf(STDERR_FILENO, "reitos: %s\n", text);
}

bool client_start_thread(void *(*run)(void *arg), void *arg)
{
    sigset_t all, before; /* an interrupt must reach the thread that waits for the GPU */
    pthread_t thread;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    bool is_started = pthread_create(&thread, NULL, run, arg) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return is_started;
}

/* The driver refuses to work in such a child, which must not keep its parent's lease alive. */
static void detach_after_fork(void)
{
    connection_close();
    client_page = &private_page;
    gated = has_context = false;
    initialized = true;
    meter_reset_after_fork();
    offload_reset_after_fork();
    trim_reset_after_fork();
}

/* The variable is changed only during the call, so that child processes get GPUs of their own. */
static int init_on_devices(int (*init)(unsigned), unsigned flags, const char *leased)
{
    char mapped[GATE_TEXT_MAX];
    const char *setting = getenv(VISIBLE_ENV);
    had_setting = setting != NULL;
    snprintf(initial_setting, sizeof initial_setting, "%s", setting ? setting : "");
    snprintf(home_devices, sizeof home_devices, "%s", leased);
    device_count = visible_map(setting, leased, mapped);
    if (setenv(VISIBLE_ENV, mapped, 1) < 0)
        return CUDA_ERROR_DEVICE_UNAVAILABLE;
    int result = init(flags);
    if (result)
        device_count = 0;
    else
        device_cache_refresh();
    if ((had_setting ? setenv(VISIBLE_ENV, initial_setting, 1) : unsetenv(VISIBLE_ENV)) < 0)
        client_report("cannot reset " VISIBLE_ENV);
    return result;
}

static int init_for_claims(int (*init)(unsigned), unsigned flags, const char *listed)
{
    client_page->is_reordered = client_page->is_reordered && claims_lists_all_gpus(listed);
    int result = client_page->is_reordered ? init_on_devices(init, flags, listed) : init(flags);
    if (!result) {
        snprintf(home_devices, sizeof home_devices, "%s", listed);
        device_count = claims_init(listed);
        device_cache_refresh();
    }
    return result;
}

static int init_unmanaged(int (*init)(unsigned), unsigned flags)
{
    if (visible_is_placeholder(getenv(VISIBLE_ENV)) && unsetenv(VISIBLE_ENV) < 0)
        client_report("cannot reset " VISIBLE_ENV);
    initialized = true;
    return init(flags);
}

static int register_and_init(int (*init)(unsigned), unsigned flags)
{
    struct gate_message reply = {0};
    const char *setting = getenv(VISIBLE_ENV);
    struct gate_naming naming = visible_naming(setting);
    claiming = claims_are_used();
    unsigned in_code = naming.count ? 0 : command_line_named_gpus(claiming);
    if (in_code > !claiming) /* with cuda:0, a kernel has not chosen to see only that */
        naming.count = (uint8_t)in_code;
    struct gate_page *page = connection_open(visible_requested(setting), naming, &reply);
    if (!page) {
        client_report(reply.text);
        if (reply.op == GATE_UNMANAGED || claiming)
            return init_unmanaged(init, flags);
        return CUDA_ERROR_DEVICE_UNAVAILABLE;
    }
    page->save_pending = private_page.save_pending;
    page->hazards = private_page.hazards;
    boundaries_publish(page);
    client_page = page;
    gated = true;
    pthread_atfork(NULL, NULL, detach_after_fork);
    int result = claiming ? init_for_claims(init, flags, reply.text)
                          : init_on_devices(init, flags, reply.text);
    initialized = true;
    return result;
}

int client_init_driver(int (*init)(unsigned), unsigned flags)
{
    if (reitos_gate_released())
        return 0; /* it has succeeded before, and a checkpointed driver may block */
    if (initialized || !getenv(GATE_ENV_SOCKET))
        return init(flags);
    pthread_mutex_lock(&request_lock);
    int result = initialized ? init(flags) : register_and_init(init, flags);
    pthread_mutex_unlock(&request_lock);
    return result;
}

static bool is_saving(void)
{
    return copying || trimming || client_page->save_pending;
}

static bool may_use_gpu(void)
{
    return client_page->flags & (is_saving() ? GATE_RESIDENT : GATE_OPEN);
}

static void note_exit(void)
{
    exiting = true;
}

/* A shim finds this process through NVML, and leaves its GPU alone. */
static void leave_queue(void)
{
    connection_close();
    gated = false;
    client_page->metered = 0;
    client_page->drained = 0;
    client_page->is_checkpointed = false;
    client_page->backing = GATE_BACK_NONE;
    client_page->flags |= GATE_OPEN | GATE_RESIDENT;
}

static bool continue_without_shim(void)
{
    bool can_continue = client_page->flags & GATE_RESIDENT;
    if (claiming && !can_continue)
        can_continue = !has_context || self_restore(home_devices);
    if (offload_is_engaged())
        can_continue = offload_return_alone();
    client_report(can_continue
                      ? "the GPU scheduler has stopped; continuing without a lease"
                      : "the GPU scheduler has stopped; start reitosd and run this program again");
    if (can_continue)
        leave_queue();
    return can_continue;
}

/* Only a request that was cancelled is denied without a reason. */
static void note_reply(const struct gate_message *reply)
{
    if (!(reply->value & GATE_REFUSAL_REPEATED))
        client_report(reply->text);
    if (reply->op == GATE_DENIED && !*reply->text)
        cancelled = true;
    if (reply->op == GATE_UNMANAGED)
        leave_queue();
}

/* For a call whose caller can handle a failure. */
static unsigned wait_flags(void)
{
    unsigned flags = no_queue ? GATE_GROW_NO_QUEUE : 0;
    return is_saving() ? flags : flags | GATE_GROW_INTERRUPTIBLE;
}

static int result_of(const struct gate_message *reply)
{
    if (reply->op == GATE_GRANTED || reply->op == GATE_UNMANAGED)
        return 0;
    return reply->op == GATE_NO_MEMORY ? CUDA_ERROR_OUT_OF_MEMORY : CUDA_ERROR_DEVICE_UNAVAILABLE;
}

static atomic_int waiting_pid; /* a child that is forked during a wait does not wait */

static bool wait_in_queue(enum gate_op op, unsigned value, struct gate_message *reply)
{
    waiting_pid = getpid();
    bool connected = returning_request(op, value, reply);
    waiting_pid = 0;
    return connected;
}

int reitos_gate_waiting(void)
{
    return waiting_pid == getpid() || client_page->parked_at;
}

static int request_lease(bool interruptible)
{
    struct gate_message reply;
    if (!wait_in_queue(GATE_ACQUIRE, interruptible ? wait_flags() : 0, &reply))
        return continue_without_shim() ? 0 : CUDA_ERROR_DEVICE_UNAVAILABLE;
    note_reply(&reply);
    if (reply.op == GATE_GRANTED && !atomic_exchange(&has_context, true)) {
        /* Registered after the runtime's own handler, so it runs first. */
        if (atexit(note_exit))
            client_report("cannot register an exit handler; exiting may wait for the GPU");
        trim_start();
    }
    return result_of(&reply);
}

static int request_memory(uint64_t bytes, bool driver_failed)
{
    struct gate_message reply;
    unsigned flags = wait_flags();
    if (driver_failed)
        flags |= GATE_GROW_DRIVER_FAILED;
    client_page->demand = bytes;
    if (!wait_in_queue(GATE_GROW, flags, &reply))
        return continue_without_shim() ? 0 : CUDA_ERROR_DEVICE_UNAVAILABLE;
    note_reply(&reply);
    return result_of(&reply);
}

int client_claim(enum call_class kind, void *const *args, bool interruptible)
{
    static _Atomic uint64_t granted;
    if (!claiming || !gated || kind < CALL_CREATE || kind > CALL_NEW_CONTEXT)
        return 0;
    if (granted && claims_for_call(kind, args, granted) == granted)
        return 0;
    pthread_mutex_lock(&request_lock);
    client_page->claims = claims_for_call(kind, args, granted);
    if (!client_page->claims)
        leave_queue();
    int refusal = gated ? request_lease(interruptible) : 0;
    if (refusal)
        client_page->claims = granted;
    granted = client_page->claims;
    pthread_mutex_unlock(&request_lock);
    return refusal;
}

int client_grow(uint64_t bytes, bool driver_failed)
{
    if (!client_page->metered)
        return driver_failed ? CUDA_ERROR_OUT_OF_MEMORY : 0;
    pthread_mutex_lock(&request_lock);
    bool served_meanwhile = !driver_failed && client_page->credit >= bytes;
    growing = true;
    int result = served_meanwhile ? 0 : request_memory(bytes, driver_failed);
    growing = false;
    pthread_mutex_unlock(&request_lock);
    return result;
}

bool client_is_growing(void)
{
    return growing;
}

bool client_is_copying(void)
{
    return copying;
}

void client_notify_changed(void)
{
    connection_notify(GATE_CHANGED);
}

/* Those of which cuda.h says that the process must be restarted, and uncorrectable ECC errors. */
static bool is_fatal(int result)
{
    static const int fatal[] = {214, 226, 700, 702, 710, 714, 715,
                                716, 717, 718, 719, 721, 810, 911};
    for (size_t i = 0; i < sizeof fatal / sizeof *fatal; i++)
        if (result == fatal[i])
            return true;
    return false;
}

void client_note_error(int result)
{
    if (is_fatal(result) &&
        atomic_compare_exchange_strong(&client_page->fatal_error, &(unsigned){0}, (unsigned)result))
        client_notify_changed();
}

void client_become_trimmer(void)
{
    trimming = true;
}

bool client_moved_to(char uuid[GATE_UUID_MAX])
{
    unsigned moves;
    do {
        moves = client_page->moves;
        snprintf(uuid, GATE_UUID_MAX, "%.*s", GATE_UUID_MAX - 1, client_page->moved_to);
    } while (moves != client_page->moves);
    return moves != 0;
}

bool client_devices(const char **setting, char leased[GATE_TEXT_MAX])
{
    if (!device_count || (claiming && !client_page->is_reordered))
        return false;
    *setting = had_setting ? initial_setting : NULL;
    if (!client_moved_to(leased))
        memcpy(leased, home_devices, GATE_TEXT_MAX);
    return true;
}

int client_admit(enum call_class kind, bool interruptible)
{
    if (exiting && reitos_gate_released())
        return CUDA_ERROR_DEINITIALIZED; /* do not queue merely to clean up */
    if (kind >= CALL_STATELESS || (kind >= CALL_QUERY && !reitos_gate_released()) ||
        (kind == CALL_USE && gated && !has_context))
        return 0;
    while (gated && !may_use_gpu()) {
        pthread_mutex_lock(&request_lock);
        int refusal = may_use_gpu() ? 0 : request_lease(interruptible);
        pthread_mutex_unlock(&request_lock);
        if (refusal)
            return refusal;
    }
    admissions += !trimming;
    unsigned marks = copying ? GATE_USED : GATE_USED | GATE_DIRTY;
    if (!trimming && (client_page->flags & marks) != marks)
        client_page->flags |= marks;
    if (kind == CALL_MAP_HOST && !locking_staging)
        host_memory_mapped = true;
    return 0;
}

void client_note_host_mapping(void)
{
    host_memory_mapped = true;
}

bool client_off_gpu(void)
{
    return gated && device_count && !(client_page->flags & GATE_RESIDENT);
}

unsigned reitos_gate_epoch(void)
{
    if (atomic_fetch_and(&client_page->flags, ~(unsigned)GATE_DIRTY) & GATE_DIRTY)
        epoch++;
    return epoch;
}

/* Calls take the fast path only while the page is dirty, and then the epoch changes. */
unsigned reitos_gate_stamp(void)
{
    return reitos_gate_epoch() + admissions;
}

unsigned reitos_gate_device_count(void)
{
    return device_count;
}

int reitos_gate_released(void)
{
    return has_context && client_off_gpu();
}

void client_note_capture_query(void)
{
    capture_queries += !copying;
}

unsigned reitos_gate_capture_queries(void)
{
    return capture_queries;
}

unsigned reitos_gate_fatal_error(void)
{
    return client_page->fatal_error;
}

int reitos_gate_take_cancellation(void)
{
    return atomic_exchange(&cancelled, false);
}

int reitos_gate_wanted(void)
{
    return client_page->wanted != 0;
}

int reitos_gate_yield_request(void)
{
    return (int)client_page->yield;
}

int reitos_gate_host_memory_mapped(void)
{
    return host_memory_mapped;
}

void reitos_gate_set_save_pending(int pending)
{
    bool was_pending = atomic_exchange(&client_page->save_pending, pending != 0);
    if (was_pending && !pending && client_page->wanted)
        connection_notify(GATE_SAVED);
}

unsigned reitos_gate_allocated_mib(void)
{
    return (unsigned)((client_page->allocated + (1 << 20) - 1) >> 20);
}

void reitos_gate_set_pause_delay(unsigned ms)
{
    client_page->pause_delay_ms = ms;
}

int reitos_gate_pause_pending(void)
{
    return client_page->pause_pending != 0;
}

void reitos_gate_request_restore(int requested)
{
    client_page->restore_requested = requested != 0;
}

int reitos_gate_restore_requested(void)
{
    return client_page->restore_requested != 0;
}

void reitos_gate_set_copying(int on)
{
    copying = on;
    locking_staging = on == GATE_LOCKING_STAGING;
}

int reitos_gate_set_no_queue(int on)
{
    bool before = no_queue;
    no_queue = on;
    return before;
}
