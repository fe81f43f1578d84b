#include "cli/commands/server/job_gate.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/sys.h"
#include "gate/defaults.h"
#include "gate/protocol.h"

char *job_gate_name(const char *prefix, const char *program)
{
    char *name = xasprintf("%s%d:%.20s", prefix, (int)getpid(), basename(program));
    for (char *at = name; *at; at++)
        if (!isascii(*at) || !isgraph((unsigned char)*at))
            *at = '_';
    return name;
}

int job_gate_enter(const json_t *gate, const char *tenant, struct err *e)
{
    const char *others = sys.env("LD_PRELOAD");
    autofree char *preload = xasprintf("%s%s%s", json_get_str(gate, "library", ""),
                                       others ? ":" : "", others ? others : "");
    if (setenv("LD_PRELOAD", preload, 1) < 0 || setenv(GATE_ENV_TENANT, tenant, 1) < 0 ||
        setenv(GATE_ENV_SOCKET, json_get_str(gate, "socket", ""), 1) < 0)
        return err_errno(e, errno, "cannot set the environment");
    for (size_t i = 0; i < COUNTOF(gate_defaults); i++)
        if (setenv(gate_defaults[i].name, gate_defaults[i].value, 0) < 0)
            return err_errno(e, errno, "cannot set the environment");
    return 0;
}
