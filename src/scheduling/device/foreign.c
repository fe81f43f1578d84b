#include "device/foreign.h"

#include <assert.h>
#include <fnmatch.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"

#define COMM_LENGTH 15 /* Linux truncates process names */
#define NAMED_MAX 3

/* These keep a context for as long as they run, so waiting for them would never end. The
 * self-test's probe starts under a lease, and may outlast it by seconds. */
static const char default_ignore[] =
    "nvidia-cuda-mps-server,Xorg,Xwayland,gnome-shell,gnome-remote-desktop-daemon,"
    "kwin_x11,kwin_wayland,plasmashell,reitos-gpu-probe";

/* Reads comm, because reading cmdline can block on a process that is stuck in the driver. */
static void read_process_name(uint32_t pid, char name[COMM_LENGTH + 1])
{
    autofree char *path = xasprintf("/proc/%u/comm", pid);
    autobuf struct buf text = BUF_INIT(256);
    if (fs_read_path(path, text.max, &text, NULL) < 0 || text.len < 2)
        snprintf(name, COMM_LENGTH + 1, "unknown"); /* for example, /proc has hidepid */
    else
        snprintf(name, COMM_LENGTH + 1, "%.*s", (int)text.len - 1, buf_str(&text));
    /* Another user chooses these bytes, and they reach terminals and JSON. */
    for (char *c = name; *c; c++)
        if (*c < ' ' || *c > '~')
            *c = '?';
}

static bool list_matches(const char *list, const char *name)
{
    while (list && *list) {
        list += strspn(list, ", ");
        size_t length = strcspn(list, ",");
        while (length && list[length - 1] == ' ')
            length--;
        autofree char *entry = xstrndup(list, length);
        const char *slash = strrchr(entry, '/'); /* nvidia-smi shows paths */
        const char *pattern = slash ? slash + 1 : entry;
        if (strncmp(pattern, name, COMM_LENGTH) == 0 || fnmatch(pattern, name, 0) == 0)
            return true;
        list += length;
    }
    return false;
}

static bool is_ignored(const char *name, const char *ignore)
{
    return list_matches(default_ignore, name) || list_matches(ignore, name);
}

static void add_name(char names[DEVICE_NAMES_MAX], uint32_t *count, const char *name, uint32_t pid)
{
    size_t used = strlen(names), left = DEVICE_NAMES_MAX - used;
    assert(!used == !*count);
    if (*count < NAMED_MAX)
        snprintf(names + used, left, "%s%s (pid %u)", used ? ", " : "", name, pid);
    else if (*count == NAMED_MAX)
        snprintf(names + used, left, " and others");
    (*count)++;
}

void foreign_add_process(struct device *device, uint32_t pid, const char *ignore)
{
    char name[COMM_LENGTH + 1];
    read_process_name(pid, name);
    if (is_ignored(name, ignore)) {
        device->ignored++;
        return;
    }
    add_name(device->foreign_names, &device->foreign, name, pid);
    add_name(device->outside_names, &device->outside_programs, name, pid);
}

void foreign_add_covered_process(struct device *device, uint32_t pid, const char *ignore)
{
    char name[COMM_LENGTH + 1];
    read_process_name(pid, name);
    if (!is_ignored(name, ignore))
        add_name(device->outside_names, &device->outside_programs, name, pid);
}
