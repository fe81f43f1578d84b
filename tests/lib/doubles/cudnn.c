/* TEST DOUBLE of cuDNN's graph API, to be preloaded. A descriptor only stores its attributes. Every
 * graph has one engine, which needs no workspace and runs as one empty launch. generate.py writes
 * the functions of the older API. */
#include <cudnn.h>

#include "runtime.h"

struct attribute {
    struct attribute *next;
    cudnnBackendAttributeName_t name;
    int64_t count;
    char values[];
};

struct descriptor {
    struct attribute *attributes; /* newest first */
};

static size_t element_size(cudnnBackendAttributeType_t type)
{
    switch (type) {
    case CUDNN_TYPE_BOOLEAN:
    case CUDNN_TYPE_CHAR:
        return 1;
    case CUDNN_TYPE_HANDLE:
    case CUDNN_TYPE_INT64:
    case CUDNN_TYPE_DOUBLE:
    case CUDNN_TYPE_VOID_PTR:
    case CUDNN_TYPE_BACKEND_DESCRIPTOR:
        return 8;
    default: /* enumerations, floats and 32-bit integers */
        return 4;
    }
}

cudnnStatus_t cudnnBackendCreateDescriptor(cudnnBackendDescriptorType_t type, void **ret)
{
    *ret = calloc(1, sizeof(struct descriptor));
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnBackendDestroyDescriptor(void *descriptor)
{
    struct descriptor *d = descriptor;
    for (struct attribute *a = d ? d->attributes : NULL, *next; a; a = next) {
        next = a->next;
        free(a);
    }
    free(d);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnBackendSetAttribute(void *descriptor, cudnnBackendAttributeName_t name,
                                       cudnnBackendAttributeType_t type, int64_t count,
                                       const void *values)
{
    struct descriptor *d = descriptor;
    struct attribute *a = malloc(sizeof *a + count * element_size(type));
    *a = (struct attribute){d->attributes, name, count};
    memcpy(a->values, values, count * element_size(type));
    d->attributes = a;
    return CUDNN_STATUS_SUCCESS;
}

/* An attribute that was not set is one zero or an empty list. The caller creates descriptors. */
cudnnStatus_t cudnnBackendGetAttribute(void *const descriptor, cudnnBackendAttributeName_t name,
                                       cudnnBackendAttributeType_t type, int64_t capacity,
                                       int64_t *ret_count, void *values)
{
    const struct attribute *a = ((struct descriptor *)descriptor)->attributes;
    while (a && a->name != name)
        a = a->next;
    int empty = type == CUDNN_TYPE_NUMERICAL_NOTE || type == CUDNN_TYPE_BEHAVIOR_NOTE ||
                name == CUDNN_ATTR_ENGINE_KNOB_INFO || name == CUDNN_ATTR_ENGINECFG_KNOB_CHOICES;
    int64_t count = a ? a->count : !empty;
    size_t size = (count < capacity ? count : capacity) * element_size(type);
    if (ret_count)
        *ret_count = count;
    if (!values || type == CUDNN_TYPE_BACKEND_DESCRIPTOR)
        return CUDNN_STATUS_SUCCESS;
    if (a)
        memcpy(values, a->values, size);
    else
        memset(values, 0, size);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnGetProperty(libraryPropertyType type, int *ret)
{
    static const int version[] = {CUDNN_MAJOR, CUDNN_MINOR, CUDNN_PATCHLEVEL};
    *ret = version[type];
    return CUDNN_STATUS_SUCCESS;
}
