#include "cluster/relaunch.h"

#include <string.h>

#include "base/alloc.h"
#include "base/sys.h"

static bool describes_host(const char *name)
{
    static const char *const prefixes[] = {
        "SLURM",         "CUDA_VISIBLE_DEVICES", "NVIDIA_",     "TMPDIR",
        "HOSTNAME",      "XDG_RUNTIME_DIR",      "REITOS_DATA", "REITOS_SCRATCH",
        "REITOS_BROKER", "REITOS_GATE_"};
    for (size_t i = 0; i < COUNTOF(prefixes); i++)
        if (!strncmp(name, prefixes[i], strlen(prefixes[i])))
            return true;
    return false;
}

/* Workers inherit this process's environment. New reference. */
static json_t *clients_variables(json_t *env)
{
    json_t *found = json_object(), *value;
    const char *name;
    json_object_foreach(env, name, value)
    {
        const char *own = sys.env(name), *text = json_string_value(value);
        if (text && !describes_host(name) && (!own || strcmp(own, text) != 0))
            json_object_set(found, name, value);
    }
    return found;
}

void relaunch_attach(json_t *request)
{
    static const char *const kept[] = {"name", "argv", "interrupt", "zygote", "need", "cwd"};
    json_t *relaunch =
        json_pack("{s:o}", "env", clients_variables(json_object_get(request, "env")));
    for (size_t i = 0; i < COUNTOF(kept); i++)
        json_object_set(relaunch, kept[i], json_object_get(request, kept[i]));
    json_object_del(request, "env_complete");
    json_object_set_new(request, "relaunch", relaunch);
}

json_t *relaunch_request(const json_t *model, bool is_server)
{
    json_t *relaunch = json_object_get(model, "relaunch");
    if (!json_is_object(relaunch))
        return NULL;
    json_t *request = json_deep_copy(relaunch);
    json_object_set(request, "relaunch", relaunch);
    json_object_set(request, "annotation", json_object_get(model, "annotation"));
    json_object_set_new(request, "own", json_boolean(is_server));
    return request;
}
