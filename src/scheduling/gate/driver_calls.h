/* The driver's functions that the gate calls on its own behalf. They bypass the hooks, so they need
 * no lease and are not metered. Any thread. Names and constants are those of cuda.h. */
#ifndef REITOS_GATE_DRIVER_CALLS_H
#define REITOS_GATE_DRIVER_CALLS_H

#include <stddef.h>
#include <stdint.h>

#define CU_MEM_ALLOCATION_TYPE_PINNED 1
#define CU_MEM_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR 1
#define CU_MEM_LOCATION_TYPE_DEVICE 1
#define CU_MEMHOSTREGISTER_PORTABLE 1
#define CU_MEM_ACCESS_FLAGS_PROT_READWRITE 3
#define CU_DEVICE_ATTRIBUTE_VIRTUAL_MEMORY_MANAGEMENT_SUPPORTED 102
#define CU_DEVICE_ATTRIBUTE_HANDLE_TYPE_POSIX_FILE_DESCRIPTOR_SUPPORTED 103
#define CU_DEVICE_ATTRIBUTE_GPU_DIRECT_RDMA_WITH_CUDA_VMM_SUPPORTED 110

struct memory_properties { /* CUmemAllocationProp */
    int type, handle_types, location_type, device;
    void *windows_metadata;
    unsigned char compression, is_rdma_capable, reserved[6];
};

struct memory_access { /* CUmemAccessDesc */
    int location_type, device, flags;
};

struct driver_calls {
    int (*get_context)(void **context);
    int (*set_context)(void *context);
    int (*push_context)(void *context);
    int (*pop_context)(void **context);
    int (*get_flags)(unsigned *flags);
    int (*get_device)(int *device);
    int (*get_attribute)(int *value, int attribute, int device);
    int (*synchronize)(void);
    int (*copy_to_host)(void *to, uint64_t from, size_t size);
    int (*copy_to_device)(uint64_t to, const void *from, size_t size);
    int (*lock_host)(void *address, size_t size, unsigned flags);
    int (*unlock_host)(void *address);
    int (*get_granularity)(size_t *bytes, const struct memory_properties *properties, int option);
    int (*reserve_addresses)(uint64_t *address, size_t size, size_t alignment, uint64_t hint,
                             uint64_t flags);
    int (*free_addresses)(uint64_t address, size_t size);
    int (*create)(uint64_t *handle, size_t size, const struct memory_properties *properties,
                  uint64_t flags);
    int (*release)(uint64_t handle);
    int (*map)(uint64_t address, size_t size, size_t offset, uint64_t handle, uint64_t flags);
    int (*unmap)(uint64_t address, size_t size);
    int (*set_access)(uint64_t address, size_t size, const struct memory_access *access,
                      size_t count);
    int (*export_handle)(void *fd, uint64_t handle, int type, uint64_t flags);
    int (*import_handle)(uint64_t *handle, intptr_t fd, int type);
};

/* Returns NULL if the driver lacks one of them, as before CUDA 10.2. */
const struct driver_calls *driver_calls(void);

#endif
