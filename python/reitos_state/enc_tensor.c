/* Writes simple tensors (tensor_reader.h), of which a data set can hold a million.
 *
 * The records are those that Tensors.tensor() and Tensors.storage() in state/pytorch/tensors.py
 * lead to. Every save reads every property and byte again, so no change can be missed.
 *
 * A tensor is first planned, which writes nothing, and then written in one go, without the
 * encoder's stack. That requires all other objects in its records, such as its dtype, to be written
 * already. If the plan fails for that or any other reason, the handler in Python takes the tensor.
 */
#include "enc.h"
#include "np.h"
#include "span.h"
#include "tensor_reader.h"
#include "watch.h"

enum { TENSOR_ARGUMENTS = 8, STORAGE_ARGUMENTS = 3 }; /* of make_tensor() and make_storage() */

struct plan {
    struct simple_tensor tensors[2]; /* the tensor, and its base if that is new */
    int count;
    bool has_new_storage; /* then the remaining fields describe its bytes */
    const char *p;
    size_t len;
    const struct place *whole; /* written memory that contains them, or NULL */
};

PyObject *enc_array_of(struct enc *e, struct place *place)
{
    if (!place->storage)
        return place->array;
    if (place->array == place->storage) {
        PyObject *span = span_of(place->p, place->len, place->storage);
        int rc = span ? enc_keep(e, span) : -1;
        Py_XDECREF(span);
        if (rc < 0)
            return NULL;
        place->array = span;
    }
    if (memo_find(&e->memo, place->array)) /* a variable that fails takes its entries back */
        return place->array;
    struct memo_entry *bytes = memo_add(&e->memo, place->array);
    if (!bytes)
        return PyErr_NoMemory();
    const struct memo_entry *storage = memo_find(&e->memo, place->storage);
    assert(storage);
    bytes->seg = storage->seg;
    bytes->index = storage->index + 2; /* the tuple of arguments lies between them */
    return place->array;
}

/* ---- planning: 1 if the tensor can be written here, 0 if not, -1 with an exception ---- */

/* Returns whether enc_known() would write a reference to v, and do nothing else. */
static bool is_written(const struct enc *e, PyObject *v)
{
    const struct memo_entry *m = memo_find(&e->memo, v);
    if (!m)
        return false;
    if (m->flags == MEMO_NAME || m->flags == MEMO_LOCAL)
        return m->gen == e->cur->gen;
    return m->flags == 0;
}

static int plan_storage(struct enc *e, PyObject *storage, struct plan *plan)
{
    int rc = tensor_read_storage(e->tensor_reader, storage, &plan->p, &plan->len);
    if (rc <= 0)
        return rc;
    PyObject *byte = enc_byte_dtype();
    if (!byte)
        return -1;
    if (plan->len >= STATE_BUFFER_MIN || !is_written(e, byte))
        return 0;
    plan->has_new_storage = true;
    struct place *whole = places_find(&e->shown, plan->p, plan->len);
    if (!whole)
        return 1;
    plan->whole = whole;
    if (plan->p < whole->p || plan->p + plan->len > whole->p + whole->len)
        return 0;
    PyObject *array = enc_array_of(e, whole);
    return array ? is_written(e, array) : -1;
}

static int plan_tensor(struct enc *e, PyObject *v, struct plan *plan)
{
    if (plan->count == (int)Py_ARRAY_LENGTH(plan->tensors))
        return 0;
    struct simple_tensor *tensor = &plan->tensors[plan->count++];
    int rc = tensor_read(e->tensor_reader, v, tensor);
    if (rc <= 0)
        return rc;
    if (!is_written(e, tensor->dtype))
        return 0;
    if (memo_find(&e->memo, tensor->source))
        return is_written(e, tensor->source);
    if (watch_is_importable(tensor->source))
        return 0;
    if (tensor->creation)
        return plan_tensor(e, tensor->source, plan);
    return plan_storage(e, tensor->source, plan);
}

/* ---- writing ---- */

static int put_written(struct enc *e, PyObject *v)
{
    int known = enc_known(e, v);
    assert(known != 0);
    return known < 0 ? -1 : 0;
}

static int begin_tuple(struct enc *e, Py_ssize_t n)
{
    e->cur->objects++;
    return out_op(&e->cur->out, SOP_TUPLE, (uint64_t)n);
}

/* The arguments and the state follow. */
static int begin_make(struct enc *e, PyObject *v, const char *tag, Py_ssize_t arguments)
{
    struct out *o = &e->cur->out;
    if (out_op(o, SOP_MAKE, strlen(tag)) < 0 || out_bytes(o, tag, strlen(tag)) < 0 ||
        enc_keep(e, v) < 0 || enc_memo(e, v, true, NULL) < 0)
        return -1;
    return begin_tuple(e, arguments);
}

/* Few are ever referred to, so no object stands for the bytes until enc_array_of() needs one. */
static int put_own_bytes(struct enc *e, PyObject *storage, const struct plan *plan)
{
    struct out *o = &e->cur->out;
    places_add(&e->shown, plan->p, plan->len, storage)->storage = storage;
    e->cur->objects++;
    if (enc_byte_vector(o, SOP_ARRAY, 0, plan->len) < 0 || out_number(o, plan->len) < 0)
        return -1;
    return out_bytes(o, plan->p, plan->len);
}

static int put_borrowed_bytes(struct enc *e, const struct plan *plan)
{
    struct out *o = &e->cur->out;
    e->cur->objects++;
    if (enc_byte_vector(o, SOP_VIEW, 0, plan->len) < 0 ||
        out_number(o, state_zigzag(plan->p - plan->whole->p)) < 0)
        return -1;
    return put_written(e, plan->whole->array);
}

static int put_memory(struct enc *e, PyObject *storage, const struct plan *plan)
{
    if (plan->len == 0)
        return out_byte(&e->cur->out, SOP_NONE);
    int rc = plan->whole ? put_borrowed_bytes(e, plan) : put_own_bytes(e, storage, plan);
    if (rc < 0)
        return -1;
    return put_written(e, enc_byte_dtype());
}

static int put_storage(struct enc *e, PyObject *storage, const struct plan *plan)
{
    static const uint8_t device_shared_state[] = {SOP_NONE, SOP_FALSE, SOP_NONE};
    if (begin_make(e, storage, "storage", STORAGE_ARGUMENTS) < 0 ||
        put_memory(e, storage, plan) < 0)
        return -1;
    return out_bytes(&e->cur->out, device_shared_state, sizeof device_shared_state);
}

static int put_integers(struct enc *e, PyObject *tuple)
{
    int rc = begin_tuple(e, PyTuple_GET_SIZE(tuple));
    for (Py_ssize_t i = 0; rc == 0 && i < PyTuple_GET_SIZE(tuple); i++)
        rc = enc_value(e, PyTuple_GET_ITEM(tuple, i));
    return rc;
}

static int put_flags(struct enc *e, const bool *flags)
{
    if (!memchr(flags, true, TENSOR_FLAGS))
        return out_byte(&e->cur->out, SOP_NONE);
    int rc = begin_tuple(e, TENSOR_FLAGS);
    for (int i = 0; rc == 0 && i < TENSOR_FLAGS; i++)
        rc = out_byte(&e->cur->out, flags[i] ? SOP_TRUE : SOP_FALSE);
    return rc;
}

/* v is the tensor with this index in the plan. */
static int put_tensor(struct enc *e, PyObject *v, const struct plan *plan, int index)
{
    static const uint8_t class_and_state[] = {SOP_NONE, SOP_NONE};
    const struct simple_tensor *tensor = &plan->tensors[index];
    if (begin_make(e, v, "tensor", TENSOR_ARGUMENTS) < 0)
        return -1;
    int rc;
    if (index + 1 < plan->count)
        rc = put_tensor(e, tensor->source, plan, index + 1);
    else if (plan->has_new_storage)
        rc = put_storage(e, tensor->source, plan);
    else
        rc = put_written(e, tensor->source);
    if (rc < 0 || put_written(e, tensor->dtype) < 0 || put_integers(e, tensor->size) < 0 ||
        put_integers(e, tensor->stride) < 0 || enc_value(e, tensor->offset) < 0 ||
        put_flags(e, tensor->flags) < 0 ||
        enc_value(e, tensor->creation ? tensor->creation : Py_None) < 0)
        return -1;
    return out_bytes(&e->cur->out, class_and_state, sizeof class_and_state);
}

int enc_simple_tensor(struct enc *e, PyObject *v, PyObject *access)
{
    if (access == Py_None || !np_ready())
        return 0;
    if (!e->tensor_reader && !(e->tensor_reader = tensor_reader_new(access)))
        return -1;
    struct plan plan = {0};
    int rc = plan_tensor(e, v, &plan);
    if (rc > 0 && put_tensor(e, v, &plan, 0) < 0)
        rc = -1;
    for (int i = 0; i < plan.count; i++)
        tensor_clear(&plan.tensors[i]);
    return rc;
}
