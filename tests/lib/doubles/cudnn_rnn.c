/* TEST DOUBLE of cuDNN's recurrent layers, without projections. They compute nothing, but they keep
 * a dropout state in the caller's device memory, as cuDNN does. Here that state counts the forward
 * passes with dropout since it was seeded. Each such pass copies the count to the first byte of its
 * output, so that a test can see when the state has started again. */
#include <cudnn.h>

#include "runtime.h"

struct cudnnTensorStruct {
    cudnnDataType_t type;
    int elements; /* only cudnnGetRNNWeightParams() fills a descriptor */
};

struct cudnnDropoutStruct {
    void *state; /* NULL without dropout */
};

struct cudnnRNNStruct {
    cudnnDataType_t type;
    int gates, directions, inputs, hidden, layers;
    void *dropout_state;
};

cudnnStatus_t cudnnCreateTensorDescriptor(cudnnTensorDescriptor_t *ret)
{
    *ret = calloc(1, sizeof **ret);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnGetTensorNdDescriptor(cudnnTensorDescriptor_t tensor, int capacity,
                                         cudnnDataType_t *ret_type, int *ret_count, int sizes[],
                                         int strides[])
{
    *ret_type = tensor->type;
    *ret_count = 1;
    sizes[0] = tensor->elements;
    strides[0] = 1;
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnCreateDropoutDescriptor(cudnnDropoutDescriptor_t *ret)
{
    *ret = calloc(1, sizeof **ret);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnRestoreDropoutDescriptor(cudnnDropoutDescriptor_t dropout, cudnnHandle_t handle,
                                            float share, void *state, size_t size,
                                            unsigned long long seed)
{
    dropout->state = state;
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnSetDropoutDescriptor(cudnnDropoutDescriptor_t dropout, cudnnHandle_t handle,
                                        float share, void *state, size_t size,
                                        unsigned long long seed)
{
    dropout->state = state;
    if (state && FAILS(cudaMemset(state, 0, size)))
        return CUDNN_STATUS_EXECUTION_FAILED;
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnCreateRNNDescriptor(cudnnRNNDescriptor_t *ret)
{
    *ret = calloc(1, sizeof **ret);
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnSetRNNDescriptor_v8(cudnnRNNDescriptor_t rnn, cudnnRNNAlgo_t algorithm,
                                       cudnnRNNMode_t cell, cudnnRNNBiasMode_t bias,
                                       cudnnDirectionMode_t direction, cudnnRNNInputMode_t input,
                                       cudnnDataType_t type, cudnnDataType_t precision,
                                       cudnnMathType_t math, int32_t inputs, int32_t hidden,
                                       int32_t projected, int32_t layers,
                                       cudnnDropoutDescriptor_t dropout, uint32_t flags)
{
    static const int gates[] = {
        [CUDNN_RNN_RELU] = 1, [CUDNN_RNN_TANH] = 1, [CUDNN_LSTM] = 4, [CUDNN_GRU] = 3};
    if (projected != hidden)
        return CUDNN_STATUS_NOT_SUPPORTED;
    rnn->type = type;
    rnn->gates = gates[cell];
    rnn->directions = direction == CUDNN_BIDIRECTIONAL ? 2 : 1;
    rnn->inputs = inputs;
    rnn->hidden = hidden;
    rnn->layers = layers;
    rnn->dropout_state = dropout->state;
    return CUDNN_STATUS_SUCCESS;
}

static size_t element_size(const struct cudnnRNNStruct *rnn)
{
    if (rnn->type == CUDNN_DATA_DOUBLE)
        return 8;
    return rnn->type == CUDNN_DATA_FLOAT ? 4 : 2;
}

/* Each direction of a layer has one matrix per gate for its input, and then one per gate for its
 * hidden state. The weight space holds all matrices in that order, and then a bias for each. */
static int matrix_count(const struct cudnnRNNStruct *rnn)
{
    return rnn->layers * rnn->directions * 2 * rnn->gates;
}

static int matrix_elements(const struct cudnnRNNStruct *rnn, int index)
{
    if (index / rnn->gates % 2 == 1)
        return rnn->hidden * rnn->hidden;
    if (index < rnn->directions * 2 * rnn->gates)
        return rnn->hidden * rnn->inputs;
    return rnn->hidden * rnn->hidden * rnn->directions;
}

static size_t matrix_offset(const struct cudnnRNNStruct *rnn, int index)
{
    size_t elements = 0;
    for (int i = 0; i < index; i++)
        elements += matrix_elements(rnn, i);
    return elements * element_size(rnn);
}

static size_t bias_offset(const struct cudnnRNNStruct *rnn, int index)
{
    return matrix_offset(rnn, matrix_count(rnn)) + element_size(rnn) * rnn->hidden * index;
}

cudnnStatus_t cudnnGetRNNWeightSpaceSize(cudnnHandle_t handle, cudnnRNNDescriptor_t rnn,
                                         size_t *ret)
{
    *ret = bias_offset(rnn, matrix_count(rnn));
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnGetRNNWeightParams(cudnnHandle_t handle, cudnnRNNDescriptor_t rnn, int32_t layer,
                                      size_t size, const void *weights, int32_t part,
                                      cudnnTensorDescriptor_t matrix, void **ret_matrix,
                                      cudnnTensorDescriptor_t bias, void **ret_bias)
{
    int index = layer * 2 * rnn->gates + part;
    if (matrix) {
        *matrix = (struct cudnnTensorStruct){rnn->type, matrix_elements(rnn, index)};
        *ret_matrix = (char *)weights + matrix_offset(rnn, index);
    }
    if (bias) {
        *bias = (struct cudnnTensorStruct){rnn->type, rnn->hidden};
        *ret_bias = (char *)weights + bias_offset(rnn, index);
    }
    return CUDNN_STATUS_SUCCESS;
}

cudnnStatus_t cudnnRNNForward(cudnnHandle_t handle, cudnnRNNDescriptor_t rnn,
                              cudnnForwardMode_t mode, const int32_t lengths[],
                              cudnnRNNDataDescriptor_t x_shape, const void *x,
                              cudnnRNNDataDescriptor_t y_shape, void *y,
                              cudnnTensorDescriptor_t h_shape, const void *hx, void *hy,
                              cudnnTensorDescriptor_t c_shape, const void *cx, void *cy,
                              size_t weights_size, const void *weights, size_t work_size,
                              void *work, size_t reserve_size, void *reserve)
{
    unsigned char passes = 0;
    if (mode == CUDNN_FWD_MODE_TRAINING && rnn->dropout_state) {
        if (FAILS(cudaMemcpy(&passes, rnn->dropout_state, 1, cudaMemcpyDefault)))
            return CUDNN_STATUS_EXECUTION_FAILED;
        passes++;
        if (FAILS(cudaMemset(rnn->dropout_state, passes, 1)))
            return CUDNN_STATUS_EXECUTION_FAILED;
    }
    if (FAILS(cudaMemset(y, passes, 1)))
        return CUDNN_STATUS_EXECUTION_FAILED;
    return CUDNN_STATUS_SUCCESS;
}
