/* A connection file that has a CurveZMQ key is never accepted as an unencrypted one. */
#include <stdint.h>
#include <stdlib.h>

#include "base/formats/json.h"
#include "cli/proxy/connection_file.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool has(const json_t *json, const char *name)
{
    const json_t *value = json_object_get(json, name);
    return value && !json_is_null(value);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct connection_file file = {0};
    struct err e = {0};
    autojson json_t *json = NULL;
    if (connection_file_parse((const char *)data, size, &file, &e) < 0)
        return 0;
    if (json_parse(data, size, &json, &e) < 0)
        abort();
    if (file.is_encrypted != has(json, "curve_publickey") ||
        file.is_encrypted != has(json, "curve_secretkey"))
        abort();
    connection_file_free(&file);
    return 0;
}
