#include "proc/attributes.h"

#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>

#include "base/alloc.h"
#include "base/files/fs.h"

#define UMASK_MAX 0777
#define NICE_MIN (-20)
#define NICE_MAX 19

/* umask() can read the mask only by changing it, which other threads would notice. */
static mode_t read_umask(void)
{
    static const char field[] = "\nUmask:";
    autobuf struct buf status = BUF_INIT(1 << 20);
    const char *line = NULL;
    if (fs_read_path("/proc/self/status", status.max, &status, NULL) >= 0)
        line = strstr(buf_str(&status), field);
    if (line)
        return (mode_t)strtoul(line + strlen(field), NULL, 8);
    /* gVisor has no such line. A file that a thread creates meanwhile is at worst private. */
    mode_t mask = umask(S_IRWXG | S_IRWXO);
    umask(mask);
    return mask;
}

static void set_cores(struct proc_attributes *a, const cpu_set_t *set)
{
    a->ncores = 0;
    for (uint32_t core = 0; core < CPU_SETSIZE; core++)
        if (CPU_ISSET(core, set))
            a->cores[a->ncores++] = core;
}

void proc_attributes_own(struct proc_attributes *ret)
{
    cpu_set_t set;
    ret->umask = read_umask();
    ret->nice = getpriority(PRIO_PROCESS, 0);
    ret->ncores = 0;
    if (sched_getaffinity(0, sizeof set, &set) == 0)
        set_cores(ret, &set);
}

bool proc_attributes_equal(const struct proc_attributes *a, const struct proc_attributes *b)
{
    return a->umask == b->umask && a->nice == b->nice && a->ncores == b->ncores &&
           memcmp(a->cores, b->cores, a->ncores * sizeof *a->cores) == 0;
}

json_t *proc_attributes_json(const struct proc_attributes *a)
{
    json_t *cores = json_array();
    for (size_t i = 0; i < a->ncores; i++)
        json_array_append_new(cores, json_integer(a->cores[i]));
    return json_pack("{s:i,s:i,s:o}", "umask", (int)a->umask, "nice", a->nice, "cores", cores);
}

void proc_attributes_from_json(const json_t *json, struct proc_attributes *ret)
{
    proc_attributes_own(ret);
    int64_t mask = json_get_int(json, "umask", ret->umask);
    if (mask >= 0 && mask <= UMASK_MAX)
        ret->umask = (mode_t)mask;
    int64_t nice = json_get_int(json, "nice", ret->nice);
    if (nice >= NICE_MIN && nice <= NICE_MAX)
        ret->nice = (int)nice;

    cpu_set_t set;
    CPU_ZERO(&set);
    json_foreach_item(item, json_object_get(json, "cores")) {
        json_int_t core = json_integer_value(item);
        if (json_is_integer(item) && core >= 0 && core < CPU_SETSIZE)
            CPU_SET((size_t)core, &set);
    }
    if (CPU_COUNT(&set) > 0)
        set_cores(ret, &set);
}

void proc_attributes_apply(const struct proc_attributes *a)
{
    cpu_set_t set;
    umask(a->umask);
    IGNORE_RESULT(setpriority(PRIO_PROCESS, 0, a->nice));
    CPU_ZERO(&set);
    for (size_t i = 0; i < a->ncores; i++)
        CPU_SET(a->cores[i], &set);
    if (a->ncores > 0)
        IGNORE_RESULT(sched_setaffinity(0, sizeof set, &set));
}
