#include "gpu/checkpoint_helper.h"

#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/process/proc.h"
#include "base/sys.h"
#include "gpu/checkpoint_driver.h"
#include "gpu/checkpoint_probe.h"
#include "proc/host_memory.h"

static const struct checkpoint_reply done = {.result = CHECKPOINT_DONE};

static struct checkpoint_reply shortage(enum checkpoint_result result, const char *step,
                                        const char *kind, uint64_t needed, uint64_t available)
{
    struct checkpoint_reply reply = {.result = result};
    snprintf(reply.reason, sizeof reply.reason,
             "a %s needs %llu MiB of %s memory, and %llu MiB are free", step,
             (unsigned long long)(needed >> 20), kind, (unsigned long long)(available >> 20));
    return reply;
}

/* Completes a restore, whose driver call returned `code`. */
static struct checkpoint_reply finish_restore(int pid, int code)
{
    if (!code && driver_state(pid) == DRIVER_LOCKED)
        code = driver_unlock(pid);
    enum driver_state state = driver_state(pid);
    if (state == DRIVER_RUNNING)
        return done;
    if (!code)
        return (struct checkpoint_reply){.result = CHECKPOINT_BROKEN,
                                         .reason = "the driver reports the process as failed"};
    bool temporary = state == DRIVER_CHECKPOINTED && code == DRIVER_OUT_OF_MEMORY;
    struct checkpoint_reply reply =
        driver_failure(temporary ? CHECKPOINT_REFUSED : CHECKPOINT_BROKEN, "restore", code);
    if (code != DRIVER_OUT_OF_MEMORY && driver_reaches(pid))
        reply.traits = CHECKPOINT_DRIVER_FAULT;
    return reply;
}

static struct checkpoint_reply restore_in_place(int pid)
{
    return finish_restore(pid, driver_state(pid) == DRIVER_CHECKPOINTED ? driver_restore(pid) : 0);
}

/* ---- moving ---- */

/* How many bytes more are in use on the target than on the source; 0 if NVML does not say. */
static int64_t usage_difference(const struct checkpoint_command *command)
{
    struct driver_memory from;
    struct driver_memory to;
    if (!driver_read_memory(command->gpu, &from) || !driver_read_memory(command->move_to, &to))
        return 0;
    return (int64_t)(to.used - from.used);
}

/* A driver may report success and leave the process where it was. */
static bool has_moved(const struct checkpoint_command *command, int64_t difference_before)
{
    uint64_t bytes;
    if (driver_find_process(command->gpu, command->pid, &bytes))
        return false;
    if (driver_find_process(command->move_to, command->pid, &bytes))
        return true;
    /* A process without memory leaves no trace in NVML. The move test has moved one like it. */
    if (!command->bytes)
        return true;
    /* In a container NVML lists other pids, so check which GPU has gained the memory. */
    return usage_difference(command) - difference_before > -(int64_t)(command->bytes / 2);
}

/* The process is on a GPU that the scheduler has not granted, so it must not run. */
static struct checkpoint_reply undo_restore(int pid)
{
    int code = driver_state(pid) == DRIVER_RUNNING ? driver_lock(pid) : 0;
    if (!code)
        code = driver_checkpoint(pid);
    if (code)
        return driver_failure(CHECKPOINT_BROKEN, "checkpoint after a failed move", code);
    return (struct checkpoint_reply){.result = CHECKPOINT_NOT_MOVED,
                                     .reason =
                                         "the driver restored the process on its previous GPU"};
}

static struct checkpoint_reply move_process(const struct checkpoint_command *command)
{
    int pid = command->pid;
    int code = 0;
    int64_t difference = usage_difference(command);
    if (driver_state(pid) == DRIVER_CHECKPOINTED)
        code = driver_restore_on(pid, command->gpu, command->move_to);
    if (code && code != DRIVER_OUT_OF_MEMORY && driver_state(pid) == DRIVER_CHECKPOINTED)
        return driver_failure(CHECKPOINT_NOT_MOVED, "restore on another GPU", code);
    if (!code && !has_moved(command, difference))
        return undo_restore(pid);
    return finish_restore(pid, code);
}

/* ---- commands ---- */

/* After a restore has run out of memory, the driver may fail all later ones, so check first. */
static struct checkpoint_reply restore_process(const struct checkpoint_command *command)
{
    bool moves = *command->move_to && strcmp(command->move_to, command->gpu) != 0;
    struct driver_memory memory;
    /* More than the total means that the process has several GPUs, and `bytes` is their sum. */
    bool lacks_room = driver_read_memory(moves ? command->move_to : command->gpu, &memory) &&
                      command->bytes > memory.free && command->bytes <= memory.total;
    if (lacks_room && driver_state(command->pid) == DRIVER_CHECKPOINTED)
        return shortage(CHECKPOINT_NO_ROOM, "restore", "GPU", command->bytes, memory.free);
    struct checkpoint_reply reply = moves ? move_process(command) : restore_in_place(command->pid);
    if (reply.traits && !driver_read_memory(moves ? command->move_to : command->gpu, &memory))
        reply.traits = 0; /* the GPU is lost */
    return reply;
}

static struct checkpoint_reply checkpoint_process(int pid, uint64_t bytes)
{
    /* The driver works through a thread of the target, which cannot run after Ctrl-Z. */
    struct proc_stat target;
    if (proc_stat(pid, 0, &target) && target.state == 'T')
        return (struct checkpoint_reply){.result = CHECKPOINT_REFUSED,
                                         .reason = "the process is suspended"};
    uint64_t available = host_memory_available("", pid);
    if (bytes > available)
        return shortage(CHECKPOINT_REFUSED, "checkpoint", "host", bytes, available);
    int code = driver_lock(pid);
    if (code)
        return driver_failure(CHECKPOINT_REFUSED, "lock", code);
    code = driver_checkpoint(pid);
    if (!code)
        return done;
    bool intact = restore_in_place(pid).result == CHECKPOINT_DONE;
    return driver_failure(intact ? CHECKPOINT_REFUSED : CHECKPOINT_BROKEN, "checkpoint", code);
}

static struct checkpoint_reply release_process(const struct checkpoint_command *command)
{
    uint64_t on_gpu;
    uint64_t total;
    driver_find_process(command->gpu, command->pid, &on_gpu);
    driver_find_process("", command->pid, &total);
    struct checkpoint_reply reply =
        checkpoint_process(command->pid, total > command->bytes ? total : command->bytes);
    reply.bytes = on_gpu;
    return reply;
}

static struct checkpoint_reply run_command(const struct checkpoint_command *command)
{
    switch (command->action) {
    case CHECKPOINT_RELEASE:
        return release_process(command);
    case CHECKPOINT_RESTORE:
        return restore_process(command);
    case CHECKPOINT_SELF_TEST:
        return checkpoint_probe_test_data(command->gpu);
    case CHECKPOINT_MOVE_TEST:
        return checkpoint_probe_test_move();
    }
    return (struct checkpoint_reply){.result = CHECKPOINT_REFUSED, .reason = "unknown command"};
}

int checkpoint_helper_run(int fd)
{
    struct checkpoint_reply reply = driver_load();
    bool usable = reply.result == CHECKPOINT_DONE;
    while (send(fd, &reply, sizeof reply, MSG_NOSIGNAL) == sizeof reply && usable) {
        struct checkpoint_command command = {0};
        ssize_t size = recv(fd, &command, sizeof command, 0);
        if (size != sizeof command)
            return 0;
        command.gpu[CHECKPOINT_UUID_MAX - 1] = command.move_to[CHECKPOINT_UUID_MAX - 1] = '\0';
        int64_t start = sys.mono_us();
        reply = run_command(&command);
        if (command.action == CHECKPOINT_RELEASE)
            reply.out_us = sys.mono_us() - start;
        else if (command.action == CHECKPOINT_RESTORE)
            reply.in_us = sys.mono_us() - start;
    }
    return 1;
}
