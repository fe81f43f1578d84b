#include "proc/ksender.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/process/proc.h"

#define NAME "reitos-sender" /* as in reitos_state/sender.c */

bool ksender_is(pid_t task)
{
    char path[64];
    snprintf(path, sizeof path, "/proc/%d/comm", task);
    autobuf struct buf name = BUF_INIT(4096);
    return fs_read_path(path, name.max, &name, NULL) >= 0 && !strcmp(buf_str(&name), NAME "\n");
}

static void find_sender(void *found, pid_t pid, pid_t thread, int depth)
{
    (void)pid, (void)depth;
    if (ksender_is(thread))
        *(bool *)found = true;
}

bool ksender_is_busy(pid_t kernel)
{
    bool found = false;
    proc_walk(kernel, 0, find_sender, &found);
    return found;
}

/* The staging area is a named memory file, or has both MADV_DONTFORK and MADV_WIPEONFORK. */
int64_t ksender_staging_kib(pid_t pid)
{
    char line[256];
    int64_t kib = 0, total = 0;
    bool is_area = false;
    snprintf(line, sizeof line, "/proc/%d/smaps", pid);
    FILE *smaps = fopen(line, "re");
    if (!smaps)
        return 0;
    while (fgets(line, sizeof line, smaps)) {
        if (text_starts_with(line, "Rss:"))
            kib = strtoll(line + 4, NULL, 10);
        is_area |= strstr(line, " /memfd:reitos-staging ") != NULL;
        if (!text_starts_with(line, "VmFlags:"))
            continue;
        if (is_area || (strstr(line, " dc") && strstr(line, " wf")))
            total += kib;
        is_area = false;
    }
    fclose(smaps);
    return total;
}
