#include "shimc/terminal_gate.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/formats/text.h"
#include "base/sys.h"
#include "gate/defaults.h"
#include "gate/visible.h"

#define TENANT_PREFIX GATE_JOB_PREFIX "terminal:"
#define SERVER_DEVICES_ENV \
    "REITOS_GATE_SERVER_DEVICES" /* the server's VISIBLE_ENV, if it has one */

json_t *terminal_gate_environment(const json_t *devices, const char *name)
{
    if (!devices)
        return json_pack("{s:s}", VISIBLE_ENV, "");
    const json_t *gate = json_object_get(devices, "gate");
    if (!gate)
        return json_object();
    char visible[GATE_TEXT_MAX];
    const char *others = sys.env("LD_PRELOAD");
    autofree char *preload = xasprintf("%s%s%s", json_get_str(gate, "library", ""),
                                       others ? ":" : "", others ? others : "");
    /* Jobs can outlive a daemon, whose successor uses the same terminal names. */
    autofree char *tenant = xasprintf(TENANT_PREFIX "%.32s:%d", name, (int)getpid());
    json_t *env =
        json_pack("{s:s,s:s,s:s,s:s,s:s*}", "LD_PRELOAD", preload, GATE_ENV_TENANT, tenant,
                  GATE_ENV_SOCKET, json_get_str(gate, "socket", ""), VISIBLE_ENV,
                  visible_placeholder(1, visible), SERVER_DEVICES_ENV,
                  sys.env(SERVER_DEVICES_ENV) ? sys.env(SERVER_DEVICES_ENV) : sys.env(VISIBLE_ENV));
    for (size_t i = 0; i < COUNTOF(gate_defaults); i++)
        if (!sys.env(gate_defaults[i].name))
            json_set_str(env, gate_defaults[i].name, gate_defaults[i].value);
    return env;
}

static void set_or_unset(const char *name, const char *value)
{
    if (value)
        setenv(name, value, 1);
    else
        unsetenv(name);
}

static void remove_gate_from_preload(void)
{
    autobuf struct buf kept = BUF_INIT(BUF_DEFAULT_MAX);
    autofree char *libraries = xstrdup(sys.env("LD_PRELOAD"));
    char *rest = libraries;
    for (const char *library; (library = strsep(&rest, ": "));)
        if (*library && strcmp(basename(library), GATE_LIBRARY) != 0)
            buf_add(&kept, "%s%s", kept.len ? ":" : "", library);
    set_or_unset("LD_PRELOAD", kept.len ? buf_str(&kept) : NULL);
}

void terminal_gate_leave(void)
{
    char placeholder[GATE_TEXT_MAX];
    const char *tenant = sys.env(GATE_ENV_TENANT), *visible = sys.env(VISIBLE_ENV);
    if (!tenant || !text_starts_with(tenant, TENANT_PREFIX))
        return;
    if (visible && !strcmp(visible, visible_placeholder(1, placeholder))) /* else the user set it */
        set_or_unset(VISIBLE_ENV, sys.env(SERVER_DEVICES_ENV));
    remove_gate_from_preload();
    unsetenv(GATE_ENV_TENANT);
    unsetenv(GATE_ENV_SOCKET);
    unsetenv(SERVER_DEVICES_ENV);
}
