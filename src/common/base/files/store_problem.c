#include "base/files/store_problem.h"

#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/log.h"

#define PATH_FORMAT "%s/run/store.problem"
#define REASON_MAX 4096

void store_problem_set(const char *data, const char *reason)
{
    autofree char *path = xasprintf(PATH_FORMAT, data);
    struct err e = {0};
    if (!reason)
        IGNORE_RESULT(unlink(path)); /* it is usually absent */
    else if (fs_write_path(path, reason, strlen(reason), 0600, &e) < 0)
        log_warn("cannot notify notebooks that they are not saved", "reason", e.msg, NULL);
}

char *store_problem_get(const char *data)
{
    autofree char *path = xasprintf(PATH_FORMAT, data);
    autobuf struct buf reason = BUF_INIT(REASON_MAX);
    if (fs_read_path(path, REASON_MAX, &reason, NULL) < 0)
        return NULL;
    return buf_steal(&reason);
}
