#include "machine.h"

#include <fcntl.h>
#include <linux/futex.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct machine *machine;
static char path[4096];
static int pids_fd = -1; /* never closed, which would release the lock on it */

/* These files stand for devices. REITOS would record what open() gets as the program's input. */
static int open_device(const char *name, int flags)
{
    return (int)syscall(SYS_openat, AT_FDCWD, name, flags | O_CLOEXEC);
}

static void map_state(void)
{
    const char *name = getenv("CUDA_DOUBLE_STATE");
    int fd = name ? open_device(name, O_RDWR) : -1;
    if (fd < 0)
        return;
    snprintf(path, sizeof path, "%s", name);
    machine = mmap(NULL, sizeof *machine, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (machine == MAP_FAILED || lseek(fd, 0, SEEK_END) != sizeof *machine) {
        fprintf(stderr, "CUDA double: %s does not match machine.h\n", path);
        abort();
    }
    close(fd);
    char pids_path[sizeof path + 8];
    snprintf(pids_path, sizeof pids_path, "%s.pids", path);
    pids_fd = open_device(pids_path, O_RDONLY);
}

/* Each process locks the byte of its slot, and Linux translates the PID of a lock's holder. */
static struct flock slot_lock(const struct process *p, short type)
{
    return (struct flock){.l_type = type, .l_start = p - machine->processes, .l_len = 1};
}

int machine_pid(const struct process *p)
{
    struct flock lock = slot_lock(p, F_WRLCK);
    if (pids_fd < 0 || fcntl(pids_fd, F_GETLK, &lock) < 0 || lock.l_type == F_UNLCK)
        return (int)p->pid; /* a process's own lock is not reported */
    return lock.l_pid > 0 ? lock.l_pid : 0;
}

struct machine *machine_get(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, map_state);
    return machine;
}

static bool is_alive(const struct process *p)
{
    return p->owner.futex & FUTEX_TID_MASK;
}

static int lock_machine(void)
{
    int fd = open_device(path, O_RDWR);
    if (fd < 0) {
        perror(path);
        abort();
    }
    while (flock(fd, LOCK_EX) < 0) /* interrupted */
        continue;
    return fd;
}

static void unlock_machine(int fd)
{
    flock(fd, LOCK_UN); /* a concurrent fork may have duplicated the descriptor */
    close(fd);
}

struct process *machine_register_process(void)
{
    struct process *p = NULL;
    int fd = lock_machine();
    for (int i = 0; i < PROCESSES_MAX && !p; i++)
        if (!is_alive(&machine->processes[i]))
            p = &machine->processes[i];
    if (p) {
        pthread_mutexattr_t attr;
        *p = (struct process){.pid = getpid()};
        struct flock lock = slot_lock(p, F_RDLCK);
        if (pids_fd >= 0 && fcntl(pids_fd, F_SETLK, &lock) < 0)
            abort();
        pthread_mutexattr_init(&attr);
        pthread_mutexattr_setpshared(&attr, PTHREAD_PROCESS_SHARED);
        pthread_mutexattr_setrobust(&attr, PTHREAD_MUTEX_ROBUST);
        pthread_mutex_init(&p->owner.mutex, &attr);
        pthread_mutex_lock(&p->owner.mutex);
    }
    unlock_machine(fd);
    return p;
}

struct process *machine_find_process(int pid)
{
    for (int i = 0; i < PROCESSES_MAX; i++)
        if (is_alive(&machine->processes[i]) && machine_pid(&machine->processes[i]) == pid)
            return &machine->processes[i];
    return NULL;
}

int64_t machine_used_by(const struct process *p, int gpu)
{
    return is_alive(p) ? p->used[gpu] : 0;
}

int64_t machine_used(int gpu)
{
    int64_t sum = machine_get() ? machine->foreign[gpu] : 0;
    for (int i = 0; machine_get() && i < PROCESSES_MAX; i++)
        sum += machine_used_by(&machine->processes[i], gpu);
    return sum;
}

bool machine_reserve(struct process *p, int gpu, int64_t bytes)
{
    int fd = lock_machine(), resident = 0;
    bool fits = bytes <= machine->memory - machine_used(gpu);
    if (fits)
        p->used[gpu] += bytes;
    else
        machine->shortages++;
    for (int i = 0; i < PROCESSES_MAX; i++)
        resident +=
            machine_used_by(&machine->processes[i], gpu) > 0 && !machine->processes[i].is_probe;
    if (resident > machine->peak_processes[gpu])
        machine->peak_processes[gpu] = resident;
    unlock_machine(fd);
    return fits;
}
