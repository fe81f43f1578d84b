/* A gate's request, whose text is also read as CUDA_VISIBLE_DEVICES, as UUIDs, as code and as a
 * child's variables. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "gate/child_environment.h"
#include "gate/named_gpus.h"
#include "gate/visible.h"
#include "gpu/gate_server.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void build_environment(char *text)
{
    autofree char *preload = xasprintf(PRELOAD_ENV "=%s", text);
    autofree char *socket = xstrdup(GATE_ENV_SOCKET "=gate");
    struct child_environment e = {(char *[]){preload, text, NULL}, (char *[]){text, socket, NULL},
                                  GATE_LIBRARY};
    size_t size = child_environment_size(&e);
    if (!size)
        return;
    autofree char **env = xmalloc(size);
    child_environment_build(&e, env);
    e.given = env;
    assert(child_environment_size(&e) == 0);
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
