#include "serve_bench/load/kserve.h"

#include <string.h>

#include "base/alloc.h"

#define VARYING_ELEMENTS_MAX 32

/* Integers are 0, or 1 where they vary, which are valid indices and tokens. Floats are 0.5, because
 * some kernels skip zeros, and vary in their low digits. `bytes` is one element in little-endian
 * order, and `radix` the number of values that a varying one takes. */
static const struct datatype {
    const char *name, *json;
    size_t size;
    uint32_t radix;
    unsigned char bytes[8];
} datatypes[] = {
    {"BOOL", "false", 1, 2, {0}},
    {"UINT8", "0", 1, 2, {0}},
    {"UINT16", "0", 2, 2, {0}},
    {"UINT32", "0", 4, 2, {0}},
    {"UINT64", "0", 8, 2, {0}},
    {"INT8", "0", 1, 2, {0}},
    {"INT16", "0", 2, 2, {0}},
    {"INT32", "0", 4, 2, {0}},
    {"INT64", "0", 8, 2, {0}},
    {"FP16", NULL, 2, 256, {0, 0x38}},
    {"BF16", NULL, 2, 128, {0, 0x3f}},
    {"FP32", "0.5", 4, 65536, {0, 0, 0, 0x3f}},
    {"FP64", "0.5", 8, 65536, {0, 0, 0, 0, 0, 0, 0xe0, 0x3f}},
};

struct builder {
    struct body *body;
    struct buf *tensors; /* NULL: the data is in the JSON */
    unsigned batch;
    bool vary;
};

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
    return err_set(e, ERR_TOO_LARGE, "the request would exceed %zu MiB", BODY_MAX >> 20);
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
        if ((size_t)size > BODY_MAX / elements)
            return too_large(e);
        elements *= (size_t)size;
        json_array_append_new(shape, json_integer(size));
    }
    return (int)elements;
}

/* The offsets of binary fields count from the first tensor until the JSON is complete. */
static int append_element(const struct builder *b, const struct datatype *type, bool may_vary)
{
    struct body *body = b->body;
    size_t fields = body->nfields;
    if (b->tensors) {
        if (may_vary)
            body_add_field(body, b->tensors->len, type->radix, FIELD_BINARY);
        return buf_append(b->tensors, type->bytes, type->size);
    }
    bool is_float = type->radix > 2;
    if (may_vary)
        body_add_field(body, body->data.len + (is_float ? strlen(type->json) : 0), type->radix,
                       *type->json == 'f' ? FIELD_BOOLEAN : FIELD_DECIMAL);
    return buf_printf(&body->data, "%s%s", type->json,
                      is_float && body->nfields > fields ? "00000" : "");
}

/* Appends the input's JSON object to the body, and its data there or to the tensors. */
static int append_input(const struct builder *b, const json_t *declared, struct err *e)
{
    struct buf *head = &b->body->data;
    const struct datatype *type = find_datatype(json_get_str(declared, "datatype", ""));
    if (!type)
        return err_set(e, ERR_UNSUPPORTED, "its datatype is not numeric");
    if (!type->json && !b->tensors)
        return err_set(e, ERR_UNSUPPORTED, "%s needs --encoding binary", type->name);
    json_t *shape = json_array();
    autojson json_t *input =
        json_pack("{s:s, s:s, s:o}", "name", json_get_str(declared, "name", ""), "datatype",
                  type->name, "shape", shape);
    int elements = resolve_shape(json_object_get(declared, "shape"), b->batch, shape, e);
    if (elements < 0)
        return elements;
    int rc = json_write(input, head);
    if (rc < 0)
        return too_large(e);
    head->len--; /* reopen the object: a tree of all elements would be many times their size */
    if (b->tensors)
        rc = buf_printf(head, ",\"parameters\":{\"binary_data_size\":%zu}}",
                        (size_t)elements * type->size);
    else
        rc = buf_puts(head, ",\"data\":[");
    for (int i = 0; rc >= 0 && i < elements; i++) {
        rc = append_element(b, type, b->vary && i < VARYING_ELEMENTS_MAX);
        if (rc >= 0 && !b->tensors)
            rc = buf_puts(head, i + 1 < elements ? "," : "]}");
    }
    return rc < 0 ? too_large(e) : 0;
}

static void set_rows(struct body *body, json_int_t rows, const json_t *metadata)
{
    body->rows = rows >= 1 && rows <= BODY_BATCH_MAX ? (unsigned)rows : 0;
    body->is_batch = body->rows && first_dimension(metadata) == -1;
}

int kserve_synthesize_body(const json_t *metadata, unsigned batch, bool binary, bool vary,
                           struct body *ret, struct err *e)
{
    autobuf struct buf tensors = BUF_INIT(BODY_MAX);
    const struct builder builder = {ret, binary ? &tensors : NULL, batch, vary};
    const json_t *inputs = json_object_get(metadata, "inputs");
    *ret = (struct body){.data = BUF_INIT(BODY_MAX)};
    set_rows(ret, first_dimension(metadata) == -1 ? batch : first_dimension(metadata), metadata);
    if (!json_array_size(inputs))
        return err_set(e, ERR_UNSUPPORTED, "the model's metadata lists no inputs");
    if (batch > 1 && first_dimension(metadata) != -1 && first_dimension(metadata) != batch)
        return err_set(e, ERR_UNSUPPORTED, "the model does not accept batches of %u", batch);
    for (size_t i = 0; i < json_array_size(inputs); i++) {
        if (buf_puts(&ret->data, i ? "," : "{\"inputs\":[") < 0)
            return too_large(e);
        if (append_input(&builder, json_array_get(inputs, i), e) < 0)
            return err_wrap(e, "input %zu", i + 1);
    }
    if (buf_puts(&ret->data, binary ? "],\"parameters\":{\"binary_data_output\":true}}" : "]}") < 0)
        return too_large(e);
    ret->json_len = binary ? ret->data.len : 0;
    for (size_t i = 0; i < ret->nfields; i++)
        ret->fields[i].offset += ret->json_len;
    return buf_append(&ret->data, buf_str(&tensors), tensors.len) < 0 ? too_large(e) : 0;
}

static bool has_integer_shape(const json_t *input)
{
    const json_t *shape = json_object_get(input, "shape");
    json_foreach_item(item, shape)
        if (!json_is_integer(item))
            return false;
    return json_is_array(shape);
}

int kserve_read_body(const char *text, const json_t *metadata, struct body *ret, struct err *e)
{
    autojson json_t *request = NULL;
    *ret = (struct body){.data = BUF_INIT(BODY_MAX)};
    int rc = json_parse(text, strlen(text), &request, e);
    if (rc < 0)
        return rc;
    const json_t *inputs = json_object_get(request, "inputs");
    if (!json_array_size(inputs))
        return err_set(e, ERR_PARSE, "expected a KServe v2 request, with a list named \"inputs\"");
    /* A lenient server might accept "2" or 2.0, and the cost would be that of the wrong batch. */
    for (size_t i = 0; i < json_array_size(inputs); i++)
        if (!has_integer_shape(json_array_get(inputs, i)))
            return err_set(e, ERR_PARSE, "input %zu: \"shape\" must list integers, as in [1, 3]",
                           i + 1);
    set_rows(ret, first_dimension(request), metadata);
    return buf_puts(&ret->data, text) < 0 ? too_large(e) : 0;
}
