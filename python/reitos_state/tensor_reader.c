#include "tensor_reader.h"

#include "base/alloc.h"
#include "places.h"

/* The attributes of simple_tensors.Access. */
/* clang-format off */
#define MEMBERS(X) \
    X(tensor_type) X(storage_type) X(disable_overrides) X(restore_overrides) X(conditions) \
    X(kind_conditions) X(native_address) X(keys_offset) X(flags) \
    X(base) X(storage) X(dtype) X(size) X(stride) X(offset) X(creation) \
    X(is_shared) X(is_resizable) X(address) X(length) X(is_ordinary) X(list_file_maps)
/* clang-format on */

struct tensor_reader {
#define DECLARE(name) PyObject *name;
    MEMBERS(DECLARE)
    uint64_t last_keys; /* the dispatch keys that check_kind() has last accepted, or 0 */
    bool last_flags[TENSOR_FLAGS];
    struct places file_maps;
    bool has_file_maps; /* they are read when they are first needed */
};

static bool take_member(PyObject *access, const char *name, PyObject **ret)
{
    if (!PyErr_Occurred())
        *ret = PyObject_GetAttrString(access, name);
    return *ret != NULL;
}

struct tensor_reader *tensor_reader_new(PyObject *access)
{
    struct tensor_reader *reader = xcalloc(1, sizeof *reader);
    bool is_complete = true;
#define TAKE(name) is_complete &= take_member(access, #name, &reader->name);
    MEMBERS(TAKE)
    if (!is_complete) {
        tensor_reader_free(reader);
        return NULL;
    }
    assert(PyTuple_GET_SIZE(reader->flags) == TENSOR_FLAGS);
    return reader;
}

void tensor_reader_free(struct tensor_reader *reader)
{
    if (!reader)
        return;
#define RELEASE(name) Py_XDECREF(reader->name);
    MEMBERS(RELEASE)
    places_free(&reader->file_maps);
    free(reader);
}

/* Applies a property, method or function to v. New reference. */
static PyObject *get(PyObject *accessor, PyObject *v)
{
    PyTypeObject *kind = Py_TYPE(accessor);
    if (kind->tp_descr_set && kind->tp_descr_get)
        return kind->tp_descr_get(accessor, v, (PyObject *)Py_TYPE(v));
    return PyObject_Vectorcall(accessor, &v, 1, NULL);
}

/* Returns whether the accessor gives that very object, or -1 with an exception. */
static int gives(PyObject *accessor, PyObject *v, PyObject *expected)
{
    PyObject *value = get(accessor, v);
    if (!value)
        return -1;
    bool is_expected = value == expected;
    Py_DECREF(value);
    return is_expected;
}

static int get_number(PyObject *accessor, PyObject *v, size_t *ret)
{
    PyObject *number = get(accessor, v);
    if (!number)
        return -1;
    *ret = PyLong_AsSize_t(number);
    Py_DECREF(number);
    return PyErr_Occurred() ? -1 : 0;
}

/* PyTorch raises RuntimeError for what an unusual tensor lacks. The handler in Python then saves
 * that tensor in another way, or reports the error. */
static int decline_if_unsupported(int rc)
{
    if (rc >= 0 || !PyErr_ExceptionMatches(PyExc_RuntimeError))
        return rc;
    PyErr_Clear();
    return 0;
}

/* ---- tensors ---- */

static int meets(PyObject *conditions, PyObject *v)
{
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(conditions); i++) {
        PyObject *condition = PyTuple_GET_ITEM(conditions, i);
        int holds = gives(PyTuple_GET_ITEM(condition, 0), v, PyTuple_GET_ITEM(condition, 1));
        if (holds <= 0)
            return holds;
    }
    return 1;
}

/* Returns whether v is dense and on the CPU, and then sets last_flags. The dispatch keys determine
 * all of that, so the getters are called only if those differ from the previous tensor's. */
static int check_kind(struct tensor_reader *reader, PyObject *v)
{
    uint64_t keys = 0;
    if (reader->keys_offset != Py_None) {
        size_t address;
        if (get_number(reader->native_address, v, &address) < 0)
            return -1;
        memcpy(&keys, (const char *)address + PyLong_AsSize_t(reader->keys_offset), sizeof keys);
    }
    if (keys != 0 && keys == reader->last_keys)
        return 1;
    reader->last_keys = 0;
    int rc = meets(reader->kind_conditions, v);
    if (rc <= 0)
        return rc;
    for (int i = 0; i < TENSOR_FLAGS; i++) {
        int is_set = gives(PyTuple_GET_ITEM(reader->flags, i), v, Py_True);
        if (is_set < 0)
            return -1;
        reader->last_flags[i] = is_set;
    }
    reader->last_keys = keys;
    return 1;
}

static int is_simple(struct tensor_reader *reader, PyObject *v)
{
    int rc = check_kind(reader, v);
    if (rc > 0)
        rc = meets(reader->conditions, v);
    if (rc <= 0)
        return rc;
    PyObject *attributes = PyObject_GenericGetDict(v, NULL);
    if (!attributes)
        return -1;
    bool is_empty = PyDict_GET_SIZE(attributes) == 0;
    Py_DECREF(attributes);
    return is_empty;
}

static int read_source(const struct tensor_reader *reader, PyObject *v, struct simple_tensor *ret)
{
    ret->source = get(reader->storage, v);
    PyObject *base = ret->source ? get(reader->base, v) : NULL;
    if (!base)
        return -1;
    /* A view keeps its base when either of them gets another storage: base_of() in tensors.py. */
    int is_view = base == Py_None ? 0 : gives(reader->storage, base, ret->source);
    if (is_view <= 0) {
        Py_DECREF(base);
        return is_view;
    }
    Py_SETREF(ret->source, base);
    PyObject *creation = get(reader->creation, v);
    if (!creation)
        return -1;
    ret->creation = PyNumber_Long(creation);
    Py_DECREF(creation);
    return ret->creation ? 0 : -1;
}

/* A tensor that a compiler is tracing has symbols in their place. */
static bool are_integers(PyObject *tuple)
{
    if (!PyTuple_Check(tuple))
        return false;
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(tuple); i++)
        if (!PyLong_CheckExact(PyTuple_GET_ITEM(tuple, i)))
            return false;
    return true;
}

static int read_fields(struct tensor_reader *reader, PyObject *v, struct simple_tensor *ret)
{
    int simple = is_simple(reader, v);
    if (simple <= 0)
        return simple;
    memcpy(ret->flags, reader->last_flags, sizeof ret->flags);
    if (!(ret->dtype = get(reader->dtype, v)) || !(ret->size = get(reader->size, v)) ||
        !(ret->stride = get(reader->stride, v)) || !(ret->offset = get(reader->offset, v)) ||
        read_source(reader, v, ret) < 0)
        return -1;
    return are_integers(ret->size) && are_integers(ret->stride) && PyLong_CheckExact(ret->offset);
}

static int call(PyObject *function)
{
    PyObject *result = PyObject_CallNoArgs(function);
    if (!result)
        return -1;
    Py_DECREF(result);
    return 0;
}

int tensor_read(struct tensor_reader *reader, PyObject *v, struct simple_tensor *ret)
{
    if ((PyObject *)Py_TYPE(v) != reader->tensor_type)
        return 0;
    if (call(reader->disable_overrides) < 0)
        return -1;
    int rc = decline_if_unsupported(read_fields(reader, v, ret));
    PyObject *type, *value, *trace;
    PyErr_Fetch(&type, &value, &trace);
    if (call(reader->restore_overrides) < 0)
        rc = -1;
    if (type)
        PyErr_Restore(type, value, trace);
    return rc;
}

void tensor_clear(struct simple_tensor *tensor)
{
    Py_XDECREF(tensor->source);
    Py_XDECREF(tensor->dtype);
    Py_XDECREF(tensor->size);
    Py_XDECREF(tensor->stride);
    Py_XDECREF(tensor->offset);
    Py_XDECREF(tensor->creation);
}

/* ---- storages ---- */

static int load_file_maps(struct tensor_reader *reader)
{
    PyObject *maps = PyObject_CallNoArgs(reader->list_file_maps);
    if (!maps)
        return -1;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(maps); i++) {
        const char *low = PyLong_AsVoidPtr(PyTuple_GET_ITEM(PyList_GET_ITEM(maps, i), 0));
        const char *high = PyLong_AsVoidPtr(PyTuple_GET_ITEM(PyList_GET_ITEM(maps, i), 1));
        size_t len = (size_t)(high - low);
        if (!places_find(&reader->file_maps, low, len)) /* /proc may repeat a changing map */
            places_add(&reader->file_maps, low, len, NULL);
    }
    Py_DECREF(maps);
    reader->has_file_maps = true;
    return 0;
}

static int is_outside_files(struct tensor_reader *reader, PyObject *storage, const char *p)
{
    if (!reader->has_file_maps) {
        int owns_memory = gives(reader->is_resizable, storage, Py_True);
        if (owns_memory != 0)
            return owns_memory;
        if (load_file_maps(reader) < 0)
            return -1;
    }
    return !places_find(&reader->file_maps, p, 1);
}

int tensor_read_storage(struct tensor_reader *reader, PyObject *storage, const char **p,
                        size_t *len)
{
    if ((PyObject *)Py_TYPE(storage) != reader->storage_type)
        return 0;
    int rc = gives(reader->is_shared, storage, Py_False);
    if (rc > 0 && reader->is_ordinary != Py_None)
        rc = gives(reader->is_ordinary, storage, Py_True);
    if (rc <= 0)
        return decline_if_unsupported(rc);
    size_t address;
    if (get_number(reader->address, storage, &address) < 0 ||
        get_number(reader->length, storage, len) < 0)
        return decline_if_unsupported(-1);
    *p = (const char *)address;
    if (!address)
        return *len == 0;
    return is_outside_files(reader, storage, *p);
}
