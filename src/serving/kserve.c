#include "serving/kserve.h"

#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/text.h"

#define MODELS_PATH "/v2/models/"
#define BATCH_MAX 1000000

/* Integers are 0, which is a valid index or token. Floats are 0.5, because some kernels skip
 * zeros. `bytes` is one element in little-endian order. */
static const struct datatype {
    const char *name, *json;
    size_t size;
    unsigned char bytes[8];
} datatypes[] = {
    {"BOOL", "false", 1, {0}},
    {"UINT8", "0", 1, {0}},
    {"UINT16", "0", 2, {0}},
    {"UINT32", "0", 4, {0}},
    {"UINT64", "0", 8, {0}},
    {"INT8", "0", 1, {0}},
    {"INT16", "0", 2, {0}},
    {"INT32", "0", 4, {0}},
    {"INT64", "0", 8, {0}},
    {"FP16", NULL, 2, {0, 0x38}},
    {"BF16", NULL, 2, {0, 0x3f}},
    {"FP32", "0.5", 4, {0, 0, 0, 0x3f}},
    {"FP64", "0.5", 8, {0, 0, 0, 0, 0, 0, 0xe0, 0x3f}},
};

static size_t strip_suffix(const char *text, size_t len, const char *suffix)
{
    size_t n = strlen(suffix);
    return len >= n && !memcmp(text + len - n, suffix, n) ? len - n : len;
}

static bool is_model_path(const char *model)
{
    const char *slash = strchr(model, '/');
    if (!slash)
        return *model;
    return slash != model && !strncmp(slash, "/versions/", 10) && slash[10] &&
           !strchr(slash + 10, '/');
}

int kserve_parse_url(const char *text, struct kserve_url *ret, struct err *e)
{
    /* The URL appears in reports, and these parts may hold credentials. */
    for (const unsigned char *p = (const unsigned char *)text; *p; p++)
        if (*p <= ' ' || *p > '~' || strchr("@?#", *p))
            return err_set(e, ERR_INVALID,
                           "a model URL must be ASCII without spaces, a user name or a query; pass "
                           "credentials with --header");
    size_t scheme = !strncasecmp(text, "http://", 7)    ? 7
                    : !strncasecmp(text, "https://", 8) ? 8
                                                        : 0;
    const char *path = scheme ? strstr(text + scheme, MODELS_PATH) : NULL;
    autofree char *model = NULL;
    if (path && text[scheme] != '/') {
        const char *name = path + strlen(MODELS_PATH);
        model = xstrndup(name, strip_suffix(name, strip_suffix(name, strlen(name), "/"), "/infer"));
    }
    if (!model || !is_model_path(model))
        return err_set(e, ERR_INVALID,
                       "\"%.100s\" is not a model URL such as http://HOST:8000/v2/models/NAME",
                       text);
    size_t base_len = (size_t)(path - text);
    *ret = (struct kserve_url){xstrndup(text, base_len), xstrndup(text + scheme, base_len - scheme),
                               STEAL(model)};
    return 0;
}

void kserve_url_free(struct kserve_url *url)
{
    free(url->base);
    free(url->server);
    free(url->model);
    *url = (struct kserve_url){0};
}

static const struct datatype *find_datatype(const char *name)
{
    for (size_t i = 0; i < COUNTOF(datatypes); i++)
        if (!strcmp(datatypes[i].name, name))
            return &datatypes[i];
    return NULL;
}

static json_int_t first_dimension(const json_t *message)
{
    const json_t *input = json_array_get(json_object_get(message, "inputs"), 0);
    return json_integer_value(json_array_get(json_object_get(input, "shape"), 0));
}

static int too_large(struct err *e)
{
    return err_set(e, ERR_TOO_LARGE, "the request would exceed %zu MiB", KSERVE_BODY_MAX >> 20);
}

/* Appends the concrete dimensions to `shape`, and returns the number of elements. */
static int resolve_shape(const json_t *declared, unsigned batch, json_t *shape, struct err *e)
{
    size_t elements = 1;
    if (!json_is_array(declared))
        return err_set(e, ERR_UNSUPPORTED, "it has no shape");
    for (size_t i = 0; i < json_array_size(declared); i++) {
        json_int_t size = json_integer_value(json_array_get(declared, i));
        if (size == -1 && i == 0)
            size = batch;
        if (size < 1)
            return err_set(e, ERR_UNSUPPORTED, "dimension %zu has no fixed size", i);
        if ((size_t)size > KSERVE_BODY_MAX / elements)
            return too_large(e);
        elements *= (size_t)size;
        json_array_append_new(shape, json_integer(size));
    }
    return (int)elements;
}

/* Appends the input's JSON object to `head`, and its data there or, if not NULL, to `tensors`. */
static int append_input(const json_t *declared, unsigned batch, struct buf *head,
                        struct buf *tensors, struct err *e)
{
    const struct datatype *type = find_datatype(json_get_str(declared, "datatype", ""));
    if (!type)
        return err_set(e, ERR_UNSUPPORTED, "its datatype is not numeric");
    if (!type->json && !tensors)
        return err_set(e, ERR_UNSUPPORTED, "%s needs --encoding binary", type->name);
    json_t *shape = json_array();
    autojson json_t *input =
        json_pack("{s:s, s:s, s:o}", "name", json_get_str(declared, "name", ""), "datatype",
                  type->name, "shape", shape);
    int elements = resolve_shape(json_object_get(declared, "shape"), batch, shape, e);
    if (elements < 0)
        return elements;
    int rc = json_write(input, head);
    if (rc < 0)
        return too_large(e);
    head->len--; /* reopen the object: a tree of all elements would be many times their size */
    if (tensors) {
        rc = buf_printf(head, ",\"parameters\":{\"binary_data_size\":%zu}}",
                        (size_t)elements * type->size);
        for (int i = 0; rc >= 0 && i < elements; i++)
            rc = buf_append(tensors, type->bytes, type->size);
    } else {
        rc = buf_puts(head, ",\"data\":[");
        for (int i = 0; rc >= 0 && i < elements; i++)
            rc = buf_printf(head, "%s%s", type->json, i + 1 < elements ? "," : "]}");
    }
    return rc < 0 ? too_large(e) : 0;
}

int kserve_synthesize_body(const json_t *metadata, unsigned batch, bool binary,
                           struct kserve_body *ret, struct err *e)
{
    autobuf struct buf tensors = BUF_INIT(KSERVE_BODY_MAX);
    const json_t *inputs = json_object_get(metadata, "inputs");
    *ret = (struct kserve_body){.data = BUF_INIT(KSERVE_BODY_MAX), .batch = batch};
    if (!json_array_size(inputs))
        return err_set(e, ERR_UNSUPPORTED, "the model's metadata lists no inputs");
    if (batch > 1 && first_dimension(metadata) != -1 && first_dimension(metadata) != batch)
        return err_set(e, ERR_UNSUPPORTED, "the model does not accept batches of %u", batch);
    for (size_t i = 0; i < json_array_size(inputs); i++) {
        if (buf_puts(&ret->data, i ? "," : "{\"inputs\":[") < 0)
            return too_large(e);
        if (append_input(json_array_get(inputs, i), batch, &ret->data, binary ? &tensors : NULL,
                         e) < 0)
            return err_wrap(e, "input %zu", i + 1);
    }
    if (buf_puts(&ret->data, binary ? "],\"parameters\":{\"binary_data_output\":true}}" : "]}") < 0)
        return too_large(e);
    ret->json_len = binary ? ret->data.len : 0;
    return buf_append(&ret->data, buf_str(&tensors), tensors.len) < 0 ? too_large(e) : 0;
}

static bool has_integer_shape(const json_t *input)
{
    const json_t *shape = json_object_get(input, "shape");
    for (size_t i = 0; i < json_array_size(shape); i++)
        if (!json_is_integer(json_array_get(shape, i)))
            return false;
    return json_is_array(shape);
}

int kserve_read_body(const char *text, size_t len, const json_t *metadata, unsigned batch,
                     struct kserve_body *ret, struct err *e)
{
    autobuf struct buf storage = BUF_INIT(KSERVE_BODY_MAX);
    autojson json_t *request = NULL;
    struct slice utf8;
    *ret = (struct kserve_body){.data = BUF_INIT(KSERVE_BODY_MAX), .batch = batch};
    int rc = text_decode(text, len, &storage, &utf8, e);
    if (rc < 0 || (rc = json_parse(utf8.data, utf8.len, &request, e)) < 0)
        return rc;
    const json_t *inputs = json_object_get(request, "inputs");
    if (!json_array_size(inputs))
        return err_set(e, ERR_PARSE, "expected a KServe v2 request, with a list named \"inputs\"");
    /* A lenient server might accept "2" or 2.0, and the cost would be that of the wrong batch. */
    for (size_t i = 0; i < json_array_size(inputs); i++)
        if (!has_integer_shape(json_array_get(inputs, i)))
            return err_set(e, ERR_PARSE, "input %zu: \"shape\" must list integers, as in [1, 3]",
                           i + 1);
    json_int_t rows = first_dimension(request);
    if (first_dimension(metadata) == -1 && rows >= 1 && rows <= BATCH_MAX)
        ret->batch = (unsigned)rows;
    return buf_append(&ret->data, utf8.data, utf8.len) < 0 ? too_large(e) : 0;
}

int kserve_describe_error(int status, const char *body, size_t len, struct err *e)
{
    autojson json_t *response = NULL;
    if (json_parse(body, len, &response, NULL) == 0 && json_get_str(response, "error", NULL)) {
        body = json_get_str(response, "error", "");
        len = strlen(body);
    }
    char line[300] = "";
    for (size_t i = 0; i < len && i < sizeof line - 1; i++)
        line[i] = (char)(body[i] >= ' ' && body[i] <= '~' ? body[i] : ' ');
    return err_set(e, ERR_PROTOCOL, "HTTP %d%s%s", status, *line ? ": " : "", line);
}
