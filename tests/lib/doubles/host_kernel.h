/* TEST DOUBLE. The launch through which operators.cpp computes. No real driver has it.
 *
 * A launch of HOST_KERNEL has one parameter, a struct host_kernel. The driver double completes the
 * stream's earlier transfers, and calls `run` before the launch returns. The gate, the checkpoint
 * API and NVML therefore see an ordinary launch, and no byte counts as copied.
 */
#ifndef DOUBLES_HOST_KERNEL_H
#define DOUBLES_HOST_KERNEL_H

#include <stddef.h>

#define HOST_KERNEL ((void *)-2)
#define OPERATORS_ENV "CUDA_DOUBLE_OPERATORS" /* the path of the library, if the GPUs compute */

struct device_range {
    const void *address;
    size_t size;
    void *contents; /* set by the driver: where `run` can read and write these bytes */
};

struct host_kernel {
    struct device_range *ranges;
    size_t count;
    void (*run)(void *argument); /* must not call CUDA, because it holds the driver's mutex */
    void *argument;
};

#endif
