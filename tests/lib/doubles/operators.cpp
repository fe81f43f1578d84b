/* TEST DOUBLE of PyTorch's CUDA operators. See "Computing" in README.md.
 *
 * Loading this library replaces each CUDA kernel of ATen with run_operator(). That launches a host
 * kernel (host_kernel.h), which runs the operator's CPU kernel on *twins*: CPU tensors over the
 * bytes of the operands. Writes and aliasing therefore need no copy. The results are then stored in
 * new tensors of the real caching allocator.
 *
 * An operator that has no CPU kernel raises an error. So does a launch that the driver refuses.
 */
#include <ATen/Context.h>
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/CPUGeneratorImpl.h>
#include <ATen/EmptyTensor.h>
#include <ATen/ops/copy_native.h>
#include <ATen/ops/empty_like.h>
#include <ATen/ops/empty_strided.h>
#include <ATen/ops/from_blob.h>
#include <c10/cuda/CUDAGuard.h>
#include <torch/library.h>

#include <set>

#include "host_kernel.h"

namespace {

using at::Tensor;
using torch::jit::Stack;

size_t span_in_bytes(const Tensor &tensor)
{
    return at::detail::computeStorageNbytes(tensor.sizes(), tensor.strides(), tensor.itemsize());
}

/* Calls `body` inside one launch on the device's current stream, with a twin of each tensor. */
void launch(c10::Device device, const std::vector<Tensor> &tensors,
            const std::function<void(const std::vector<Tensor> &)> &body)
{
    std::vector<device_range> ranges;
    for (const Tensor &tensor : tensors)
        ranges.push_back({tensor.const_data_ptr(), span_in_bytes(tensor), nullptr});

    std::exception_ptr failure; /* which must not unwind through the driver and the gate */
    std::function<void()> run = [&] {
        try {
            std::vector<Tensor> twins;
            for (size_t i = 0; i < tensors.size(); i++) {
                const Tensor &real = tensors[i];
                auto options = real.options().device(at::kCPU);
                /* An empty tensor may be an `out` argument, which the CPU kernel must resize. */
                twins.push_back(
                    real.numel()
                        ? at::from_blob(ranges[i].contents, real.sizes(), real.strides(), options)
                        : at::empty_strided(real.sizes(), real.strides(), options));
                twins.back()._set_conj(real.is_conj());
                twins.back()._set_neg(real.is_neg());
            }
            body(twins);
        } catch (...) {
            failure = std::current_exception();
        }
    };
    auto call = [](void *function) { (*static_cast<std::function<void()> *>(function))(); };
    host_kernel kernel{ranges.data(), ranges.size(), call, &run};
    void *parameters[] = {&kernel};
    c10::cuda::CUDAGuard on_device(device);
    C10_CUDA_CHECK(cudaLaunchKernel(HOST_KERNEL, dim3(), dim3(), parameters, 0,
                                    c10::cuda::getCurrentCUDAStream()));
    if (failure)
        std::rethrow_exception(failure);
}

/* Writes a CPU tensor's values into a CUDA tensor. */
void store(const Tensor &real, const Tensor &values)
{
    launch(real.device(), {real}, [&](const auto &twins) { twins[0].copy_(values); });
}

/* Returns the value with `replace(tensor)` in the place of each defined tensor. */
c10::IValue map_tensors(const c10::IValue &value,
                        const std::function<Tensor(const Tensor &)> &replace)
{
    if (value.isTensor())
        return value.toTensor().defined() ? replace(value.toTensor()) : value;
    if (!value.isTensorList() && !value.isOptionalTensorList())
        return value;
    c10::impl::GenericList list(value.toList().elementType());
    for (const c10::IValue &item : value.toListRef())
        list.push_back(map_tensors(item, replace));
    return list;
}

/* One call of an operator, whose arguments are at the top of the stack. */
class Call {
  public:
    Call(const c10::OperatorHandle &op, Stack &stack)
        : op(op), stack(stack), first(stack.size() - op.schema().arguments().size())
    {
    }

    void run()
    {
        find_operands();
        if (op.hasTag(at::Tag::nondeterministic_seeded))
            replace_generator();
        launch(*device, operands, [&](const auto &made) {
            twins = made;
            for (size_t i = first; i < stack.size(); i++)
                stack[i] = map_tensors(stack[i], [&](auto &tensor) { return twin_of(tensor); });
            op.redispatchBoxed(c10::DispatchKeySet(c10::DispatchKey::CPU), &stack);
        });
        adopt_new_shapes();
        for (size_t i = first; i < stack.size(); i++) {
            bool is_operand = op.schema().returns()[i - first].alias_info();
            stack[i] = map_tensors(stack[i], [&](auto &result) {
                return is_operand ? operand_of(result) : to_device(result);
            });
        }
    }

  private:
    const c10::OperatorHandle &op;
    Stack &stack;
    const size_t first; /* the index of the first argument, and later of the first result */
    std::optional<c10::Device> device;
    std::vector<Tensor> operands, twins;

    void use_device(c10::Device found)
    {
        if (!found.has_index())
            found.set_index(c10::cuda::current_device());
        TORCH_CHECK(!device || *device == found, "Expected all tensors to be on the same device (",
                    op.schema().name(), " on the CUDA test double)");
        device = found;
    }

    /* As on a GPU, only single numbers and indices may be on the CPU. Otherwise a test would not
     * notice a tensor that is restored to the wrong device. */
    void find_operands()
    {
        for (size_t i = first; i < stack.size(); i++) {
            const c10::Argument &argument = op.schema().arguments()[i - first];
            bool may_be_on_cpu = stack[i].isOptionalTensorList() || argument.name() == "scalars";
            bool is_written = argument.alias_info() && argument.alias_info()->isWrite();
            map_tensors(stack[i], [&](const Tensor &tensor) {
                bool is_number = tensor.dim() == 0 && !is_written;
                if (tensor.is_cuda() || !(may_be_on_cpu || is_number))
                    use_device(tensor.device());
                if (tensor.is_cuda())
                    operands.push_back(tensor);
                return tensor;
            });
            if (stack[i].isDevice()) {
                use_device(stack[i].toDevice());
                stack[i] = c10::Device(at::kCPU);
            }
        }
        TORCH_INTERNAL_ASSERT(device && device->is_cuda(), op.schema().name());
    }

    /* The numbers depend only on the seed and offset of the GPU's generator, which advances. */
    void replace_generator()
    {
        auto index = op.schema().argumentIndexWithName("generator");
        TORCH_CHECK(index, "The CUDA test double cannot seed ", op.schema().name());
        c10::IValue &argument = stack[first + *index];
        at::Generator on_gpu = argument.isNone() ? at::globalContext().defaultGenerator(*device)
                                                 : argument.toGenerator();
        TORCH_CHECK(on_gpu.device().is_cuda(), "Expected a 'cuda' device type for generator");
        std::scoped_lock lock(on_gpu.mutex());
        uint64_t offset = on_gpu.get_offset();
        argument = at::detail::createCPUGenerator(on_gpu.current_seed() * 1000003 + offset);
        on_gpu.set_offset(offset + 4); /* Philox's offsets are multiples of 4 */
    }

    static Tensor translate(const Tensor &tensor, const std::vector<Tensor> &from,
                            const std::vector<Tensor> &to)
    {
        for (size_t i = 0; i < from.size(); i++)
            if (from[i].is_same(tensor))
                return to[i];
        return tensor;
    }

    Tensor twin_of(const Tensor &operand) const
    {
        return translate(operand, operands, twins);
    }

    Tensor operand_of(const Tensor &twin) const
    {
        return translate(twin, twins, operands);
    }

    /* Repeats what the CPU kernel has done to the shapes of its `out` arguments. */
    void adopt_new_shapes() const
    {
        for (const Tensor &real : operands) {
            Tensor twin = twin_of(real);
            if (real.sizes() == twin.sizes() && real.strides() == twin.strides())
                continue;
            real.resize_(twin.sizes()).as_strided_(twin.sizes(), twin.strides());
            store(real, twin);
        }
    }

    Tensor to_device(const Tensor &result) const
    {
        Tensor real = at::empty_like(result, result.options().device(*device));
        store(real, result);
        return real;
    }
};

/* The operators that the double calls itself must be neither recorded nor cast. */
c10::impl::ExcludeDispatchKeyGuard below_autograd()
{
    return {c10::autograd_dispatch_keyset_with_ADInplaceOrView | c10::autocast_dispatch_keyset};
}

void run_operator(const c10::OperatorHandle &op, Stack *stack)
{
    auto guard = below_autograd();
    Call(op, *stack).run();
}

/* (self, dim, half_to_float). Only the CUDA kernel converts its input. */
void run_softmax(const c10::OperatorHandle &op, Stack *stack)
{
    auto guard = below_autograd();
    c10::IValue &input = torch::jit::peek(*stack, 0, 3), &half_to_float = stack->back();
    if (half_to_float.toBool())
        input = input.toTensor().to(at::kFloat);
    half_to_float = false;
    Call(op, *stack).run();
}

/* (grad_output, output, dim, input_dtype). Only the CUDA kernel converts its result. */
void run_softmax_backward(const c10::OperatorHandle &op, Stack *stack)
{
    auto guard = below_autograd();
    at::ScalarType input_type = stack->back().toScalarType();
    stack->back() = torch::jit::peek(*stack, 0, 4).toTensor().scalar_type();
    Call(op, *stack).run();
    stack->back() = stack->back().toTensor().to(input_type);
}

/* The CPU kernel takes no generator, so it would draw from the CPU's. */
std::tuple<Tensor, Tensor> dropout(const Tensor &input, double p, std::optional<bool> train)
{
    auto guard = below_autograd();
    Tensor mask = at::empty_like(input, input.options().dtype(at::kBool));
    if (!train.value_or(true))
        return {input.clone(), mask.fill_(true)};
    mask.bernoulli_(1 - p);
    return {input.mul(mask).mul_(p == 1 ? 0 : 1 / (1 - p)), mask};
}

/* PyTorch's own code makes each transfer, with its streams and pinned memory. It launches a kernel
 * only to convert or rearrange values within one GPU. */
Tensor &copy(Tensor &to, const Tensor &from, bool non_blocking)
{
    bool has_same_bytes = to.dtype() == from.dtype() && to.sizes() == from.sizes() &&
                          to.strides() == from.strides() && to.is_non_overlapping_and_dense() &&
                          to.is_conj() == from.is_conj() && to.is_neg() == from.is_neg();
    if (to.device() != from.device() || has_same_bytes || from._is_zerotensor())
        return at::native::copy_(to, from, non_blocking);
    auto guard = below_autograd();
    launch(to.device(), {to, from}, [](const auto &twins) { twins[0].copy_(twins[1]); });
    return to;
}

bool needs_replacing(const c10::OperatorHandle &op)
{
    /* These manage memory or choose an algorithm. */
    static const std::set<std::string> without_launches = {"aten::_efficientzerotensor",
                                                           "aten::_fused_sdp_choice",
                                                           "aten::_local_scalar_dense",
                                                           "aten::empty",
                                                           "aten::empty_strided",
                                                           "aten::is_set_to",
                                                           "aten::record_stream",
                                                           "aten::resize_",
                                                           "aten::set_"};
    const std::string &name = op.schema().name();
    if (!name.starts_with("aten::") || without_launches.contains(name))
        return false;
    for (const c10::Argument &result : op.schema().returns())
        if (result.alias_info() && !result.alias_info()->isWrite())
            return false; /* a view */
    /* A convolution would otherwise choose an algorithm that has no CPU kernel. */
    return op.hasKernelForDispatchKey(c10::DispatchKey::CUDA) || name == "aten::convolution";
}

torch::CppFunction replacement_for(const std::string &name)
{
    if (name == "aten::_softmax" || name == "aten::_log_softmax")
        return torch::CppFunction::makeFromBoxedFunction<run_softmax>();
    if (name == "aten::_softmax_backward_data" || name == "aten::_log_softmax_backward_data")
        return torch::CppFunction::makeFromBoxedFunction<run_softmax_backward>();
    if (name == "aten::native_dropout")
        return torch::CppFunction(TORCH_FN(dropout));
    return torch::CppFunction::makeFromBoxedFunction<run_operator>();
}

struct IgnoreWarnings : c10::WarningHandler {
    void process(const c10::Warning &) override
    {
    }
};

} // namespace

extern "C" void install_operators()
{
    IgnoreWarnings handler; /* PyTorch warns that a kernel is replaced */
    c10::WarningUtils::WarningHandlerGuard quiet(&handler);
    /* Never destroyed, since other threads may compute while the process exits. */
    auto *library = new torch::Library(torch::Library::IMPL, "aten", c10::DispatchKey::CUDA,
                                       __FILE__, __LINE__);
    auto &dispatcher = c10::Dispatcher::singleton();
    for (const c10::OperatorName &id : dispatcher.getAllOpNames()) {
        auto op = dispatcher.findSchema(id);
        std::string name = c10::toString(id);
        if (op && needs_replacing(*op))
            library->impl(name.c_str(), replacement_for(name));
    }
    library->impl("copy_", TORCH_FN(copy));

    /* These have no CPU kernels. */
    at::globalContext().setUserEnabledCuDNN(false);
    at::globalContext().setSDPUseCuDNN(false);
    at::globalContext().setSDPUseFlash(false);
    at::globalContext().setSDPUseMemEfficient(false);
}
