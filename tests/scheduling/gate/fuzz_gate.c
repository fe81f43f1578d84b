/* A gate's request, whose text is also read as CUDA_VISIBLE_DEVICES, as UUIDs, as code and as a
 * child's variables. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "gate/named_gpus.h"
#include "gate/visible.h"
#include "gpu/gate_server.h"
#include "preload/child_environment.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void build_environment(char *text)
{
    autofree char *preload = xasprintf(PRELOAD_ENV "=%s", text);
    autofree char *socket = xstrdup(GATE_ENV_SOCKET "=gate");
    struct child_environment e = {.given = (char *[]){preload, text, NULL},
                                  .library = GATE_LIBRARY,
                                  .offered = (char *[]){text, socket, NULL}};
    autofree char **env = xmalloc(child_environment_size(&e));
    child_environment_build(&e, env);
    assert(strstr(child_environment_value(env, PRELOAD_ENV), GATE_LIBRARY));
    assert(child_environment_find(env, GATE_ENV_SOCKET));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct gate_message message = {0};
    char out[GATE_TEXT_MAX];
    if (size)
        memcpy(&message, data, size < sizeof message ? size : sizeof message);
    if (!gate_request_valid(&message, sizeof message, size % 2))
        return 0;
    build_environment(message.text);
    unsigned selected = visible_map(message.text, "GPU-a,GPU-b", out);
    assert(selected <= 2 && strstr("GPU-a,GPU-b,GPU-a", out));
    assert(named_gpus_in_argument(message.text) <= GATE_DEVICES_MAX);
    visible_map(NULL, message.text, out);
    assert(strlen(out) <= strlen(message.text));
    return 0;
}
