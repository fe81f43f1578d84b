#include "cluster/relaunch.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/sys.h"

static bool describes_host(const char *name)
{
    static const char *const prefixes[] = {
        "SLURM",         "CUDA_VISIBLE_DEVICES", "NVIDIA_",     "TMPDIR",
        "HOSTNAME",      "XDG_RUNTIME_DIR",      "REITOS_DATA", "REITOS_SCRATCH",
        "REITOS_BROKER", "REITOS_GATE_"};
    for (size_t i = 0; i < COUNTOF(prefixes); i++)
        if (text_starts_with(name, prefixes[i]))
            return true;
    return false;
}

static bool has_variable(struct buf *environment, const char *name, const char *value)
{
    autofree char *entry = xasprintf("%s=%s", name, value);
    const char *all = buf_str(environment);
    for (size_t at = 0; at < environment->len; at += strlen(all + at) + 1)
        if (strcmp(all + at, entry) == 0)
            return true;
    return false;
}

/* A Slurm job inherits this process's environment, but a pod only that of this container, without
 * what Jupyter or the first kernel's kernelspec has added. New reference. */
static json_t *clients_variables(json_t *env, bool in_pods)
{
    autobuf struct buf container = BUF_INIT(BUF_DEFAULT_MAX);
    if (in_pods) /* after a failure, all variables travel */
        IGNORE_RESULT(fs_read_path("/proc/1/environ", container.max, &container, NULL));
    json_t *found = json_object(), *value;
    const char *name;
    json_object_foreach(env, name, value)
    {
        const char *own = sys.env(name), *text = json_string_value(value);
        if (!text || describes_host(name))
            continue;
        if (!own || strcmp(own, text) != 0 || (in_pods && !has_variable(&container, name, text)))
            json_object_set(found, name, value);
    }
    return found;
}

void relaunch_attach(json_t *request, const char *workers)
{
    static const char *const kept[] = {"name", "argv", "interrupt", "zygote", "need", "cwd"};
    bool in_pods = text_starts_with(workers, "kubernetes");
    json_t *relaunch =
        json_pack("{s:o}", "env", clients_variables(json_object_get(request, "env"), in_pods));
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
    json_set_bool(request, "own", is_server);
    return request;
}
