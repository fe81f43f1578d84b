#include "gate/client.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "gate/connection.h"
#include "gate/visible.h"

static struct gate_page private_page;
struct gate_page *_Atomic client_page = &private_page;

static pthread_mutex_t request_lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool initialized, gated, has_context, host_memory_mapped, exiting;
static atomic_uint epoch, device_count;
static GATE_THREAD_LOCAL bool copying, initializing;

void client_report(const char *text)
{
    if (*text)
        dprintf(STDERR_FILENO, "reitos: %s\n", text);
}

/* The driver refuses to work in such a child, which must not keep its parent's lease alive. */
static void detach_after_fork(void)
{
    connection_close();
    client_page = &private_page;
    gated = has_context = false;
    initialized = true;
}

/* The variable is changed only during the call, so that child processes get GPUs of their own. */
static int init_on_devices(int (*init)(unsigned), unsigned flags, const char *leased)
{
    char mapped[GATE_TEXT_MAX], saved[GATE_TEXT_MAX];
    const char *setting = getenv(VISIBLE_ENV);
    bool was_set = setting != NULL;
    snprintf(saved, sizeof saved, "%s", setting ? setting : "");
    device_count = visible_map(setting, leased, mapped);
    if (setenv(VISIBLE_ENV, mapped, 1) < 0)
        return CUDA_ERROR_DEVICE_UNAVAILABLE;
    initializing = true;
    int result = init(flags);
    initializing = false;
    if ((was_set ? setenv(VISIBLE_ENV, saved, 1) : unsetenv(VISIBLE_ENV)) < 0)
        client_report("cannot reset " VISIBLE_ENV);
    return result;
}

static int register_and_init(int (*init)(unsigned), unsigned flags)
{
    struct gate_message reply;
    struct gate_page *page = connection_open(visible_requested(getenv(VISIBLE_ENV)), &reply);
    if (!page) {
        client_report(reply.text);
        return CUDA_ERROR_DEVICE_UNAVAILABLE;
    }
    page->save_pending = private_page.save_pending;
    client_page = page;
    gated = true;
    pthread_atfork(NULL, NULL, detach_after_fork);
    int result = init_on_devices(init, flags, reply.text);
    initialized = true;
    return result;
}

int client_init_driver(int (*init)(unsigned), unsigned flags)
{
    if (reitos_gate_released())
        return 0; /* it has succeeded before, and a checkpointed driver may block */
    if (initialized || initializing || !getenv(GATE_ENV_SOCKET))
        return init(flags);
    pthread_mutex_lock(&request_lock);
    int result = initialized ? init(flags) : register_and_init(init, flags);
    pthread_mutex_unlock(&request_lock);
    return result;
}

static bool is_saving(void)
{
    return copying || client_page->save_pending;
}

static bool may_use_gpu(void)
{
    return client_page->flags & (is_saving() ? GATE_RESIDENT : GATE_OPEN);
}

static void note_exit(void)
{
    exiting = true;
}

static bool request_lease(bool interruptible)
{
    struct gate_message reply;
    if (!connection_acquire(interruptible && !is_saving(), client_report, &reply)) {
        /* A later shim finds this process through NVML, and leaves its GPU alone. */
        bool resident = client_page->flags & GATE_RESIDENT;
        client_report(
            resident ? "the GPU scheduler has stopped; continuing without a lease"
                     : "the GPU scheduler has stopped; start reitosd and run this program again");
        if (resident)
            client_page->flags |= GATE_OPEN;
        return resident;
    }
    client_report(reply.text);
    /* Registered after the runtime's own handler, so it runs first. */
    if (reply.op == GATE_GRANTED && !atomic_exchange(&has_context, true) && atexit(note_exit))
        client_report("cannot register an exit handler; exiting may wait for the GPU");
    return reply.op == GATE_GRANTED;
}

int client_admit(enum call_class kind)
{
    if (exiting && reitos_gate_released())
        return CUDA_ERROR_DEINITIALIZED; /* do not queue merely to clean up */
    if (kind >= CALL_STATELESS || (kind >= CALL_QUERY && !reitos_gate_released()) ||
        (kind == CALL_USE && gated && !has_context))
        return 0;
    while (gated && !initializing && !may_use_gpu()) {
        pthread_mutex_lock(&request_lock);
        bool granted = may_use_gpu() || request_lease(kind != CALL_DESTROY);
        pthread_mutex_unlock(&request_lock);
        if (!granted)
            return CUDA_ERROR_DEVICE_UNAVAILABLE;
    }
    client_page->flags |= copying ? GATE_USED : GATE_USED | GATE_DIRTY;
    if (kind == CALL_MAP_HOST)
        host_memory_mapped = true;
    return 0;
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

unsigned reitos_gate_device_count(void)
{
    return device_count;
}

int reitos_gate_released(void)
{
    return has_context && client_off_gpu();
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
        connection_notify_saved();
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
}
