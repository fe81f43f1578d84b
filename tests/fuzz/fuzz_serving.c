/* Targets, model metadata, request files and error responses of serve-bench. A generated request
 * starts with valid JSON. */
#include <assert.h>
#include <string.h>

#include "base/alloc.h"
#include "serving/kserve.h"
#include "serving/sticky_client.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Large tensors only take time. */
static bool declares_small_inputs(const json_t *metadata)
{
    const json_t *inputs = json_object_get(metadata, "inputs");
    for (size_t i = 0; i < json_array_size(inputs); i++) {
        const json_t *shape = json_object_get(json_array_get(inputs, i), "shape");
        double elements = 1;
        for (size_t k = 0; k < json_array_size(shape); k++)
            elements *= json_number_value(json_array_get(shape, k));
        if (elements * elements > 1e8 && elements * elements < 1e16)
            return false;
    }
    return true;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    autofree char *text = xstrndup((const char *)data, size);
    autojson json_t *metadata = NULL;
    struct kserve_url url;
    struct sticky_target target;
    struct kserve_body body;
    struct err e;
    if (kserve_parse_url(text, &url, &e) == 0)
        kserve_url_free(&url);
    if (sticky_parse_target(text, &target, &e) == 0)
        free(target.name);
    kserve_describe_error(500, (const char *)data, size, &e);
    assert(!strchr(e.msg, '\n'));
    IGNORE_RESULT(json_parse(data, size, &metadata, NULL)); /* NULL is valid metadata below */
    if (kserve_read_body((const char *)data, size, metadata, 1, &body, &e) == 0)
        assert(body.batch >= 1);
    buf_free(&body.data);
    for (int binary = 0; binary < 2 && declares_small_inputs(metadata); binary++) {
        if (kserve_synthesize_body(metadata, 1 + size % 2, binary, &body, &e) == 0) {
            autojson json_t *request = NULL;
            int rc =
                json_parse(body.data.data, binary ? body.json_len : body.data.len, &request, &e);
            assert(rc == 0);
        }
        buf_free(&body.data);
    }
    return 0;
}
