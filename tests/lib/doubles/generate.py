"""Writes the repetitive functions of the CUDA test doubles from NVIDIA's headers.

Usage: generate.py driver|all COMPILER [FLAG...], in the output folder. Definitions are weak, so that those
in the C files replace them. In a body below, $N is the function's Nth parameter.
"""

import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

DRIVER = {
    "cuLaunch(KernelEx|CooperativeKernel)": "trace(__func__); return submit_work();",
    "cuCtxSynchronize(_v2)?": "trace(__func__); return stream_wait_for_context();",
    "cuStreamSynchronize": "trace(__func__); return stream_wait($0);",
    "cuStreamCreate": "return cuStreamCreateWithPriority($0, $1, 0);",
    "cuEventRecordWithFlags": "return cuEventRecord($0, $1);",
    "cuGraphInstantiateWithFlags": "ENTER_CONTEXT(); *$0 = (void *)$1;",
    "cuModuleLoadDataEx": "trace(__func__); return cuModuleLoadData($0, $1);",
    "cuModuleGetFunction": "ENTER_CONTEXT(); *$0 = (void *)$1;",
    "cuEventDestroy_v2": "ENTER_CONTEXT(); free($0);",
    "cuStreamDestroy_v2|cuFuncSetAttribute|cuModuleUnload": "ENTER_CONTEXT();",
    "cuMemPool(SetAttribute|SetAccess|TrimTo|Destroy)": "ENTER_QUERY();",
    "cuMemPoolGetAttribute": "ENTER_QUERY(); memset($2, 0, $1 < CU_MEMPOOL_ATTR_RELEASE_THRESHOLD ? 4 : 8);",
    "cuDeviceSetMemPool": "ENTER_QUERY();",
}


def forward(function, arguments, enter="CONTEXT"):
    return f"ENTER_{enter}(); TRY(CU({function})({arguments}));"


RUNTIME = {
    "cudaPeekAtLastError": "return last_error;",
    "cuda(Runtime|Driver)GetVersion": "*$0 = CUDART_VERSION;",
    "cudaThreadExchangeStreamCaptureMode": "trace(__func__);",
    "cudaDeviceCanAccessPeer": "ENTER_QUERY(); *$0 = 0;",
    "cudaGetDeviceCount": forward("cuDeviceGetCount", "$0", "QUERY"),
    "cudaDeviceGetAttribute": forward("cuDeviceGetAttribute", "$0, (int)$1, $2", "QUERY"),
    "cudaDeviceGetPCIBusId": forward("cuDeviceGetPCIBusId", "$0, $1, $2", "QUERY"),
    "cudaDeviceGetStreamPriorityRange": forward("cuCtxGetStreamPriorityRange", "$0, $1"),
    "cudaMalloc": "*$0 = NULL; if (!$1) return 0;" + forward("cuMemAlloc", "(void *)$0, $1"),
    "cudaMallocManaged": forward("cuMemAllocManaged", "(void *)$0, $1, $2"),
    "cudaMallocAsync": forward("cuMemAllocAsync", "(void *)$0, $1, $2"),
    "cudaFreeAsync": forward("cuMemFreeAsync", "(CUdeviceptr)$0, $1"),
    "cudaDeviceGet(Default)?MemPool": forward("cuDeviceGetDefaultMemPool", "$0, $1", "QUERY"),
    "cudaMemPoolSetAttribute": forward("cuMemPoolSetAttribute", "$0, (int)$1, $2"),
    "cudaMemPoolGetAttribute": forward("cuMemPoolGetAttribute", "$0, (int)$1, $2"),
    "cudaMemPoolTrimTo": forward("cuMemPoolTrimTo", "$0, $1"),
    "cudaIpcGetMemHandle": forward("cuIpcGetMemHandle", "(void *)$0, (CUdeviceptr)$1"),
    "cudaHostAlloc|cudaMallocHost": forward("cuMemHostAlloc", "$0, $1, 0"),
    "cudaFree": forward("cuMemFree", "(CUdeviceptr)$0"),
    "cudaFreeHost": forward("cuMemFreeHost", "$0"),
    "cudaMemGetInfo": forward("cuMemGetInfo", "$0, $1"),
    "cudaMemcpy": forward("cuMemcpy", "(CUdeviceptr)$0, (CUdeviceptr)$1, $2"),
    "cudaMemcpyAsync": forward("cuMemcpyAsync", "(CUdeviceptr)$0, (CUdeviceptr)$1, $2, $4"),
    "cudaMemcpyPeerAsync": forward("cuMemcpyPeerAsync", "(CUdeviceptr)$0, NULL, (CUdeviceptr)$2, NULL, $4, $5"),
    "cudaMemset": forward("cuMemsetD8", "(CUdeviceptr)$0, $1, $2"),
    "cudaMemsetAsync": forward("cuMemsetD8Async", "(CUdeviceptr)$0, $1, $2, $3"),
    "cudaStreamCreate": forward("cuStreamCreate", "$0, 0"),
    "cudaStreamCreateWithFlags": forward("cuStreamCreate", "$0, $1"),
    "cudaStreamCreateWithPriority": forward("cuStreamCreateWithPriority", "$0, $1, $2"),
    "cudaStreamGetPriority": forward("cuStreamGetPriority", "$0, $1"),
    "cudaStreamIsCapturing": forward("cuStreamIsCapturing", "$0, (void *)$1"),
    "cudaStreamGetCaptureInfo":
        forward("cuStreamGetCaptureInfo", "$0, (void *)$1, (void *)$2, $3, $4, (void *)$5, $6"),
    "cudaStreamBeginCapture": forward("cuStreamBeginCapture", "$0, (int)$1"),
    "cudaStreamEndCapture": forward("cuStreamEndCapture", "$0, $1"),
    "cudaGraphInstantiate(WithFlags)?": forward("cuGraphInstantiateWithFlags", "$0, $1, $2"),
    "cudaGraphLaunch": forward("cuGraphLaunch", "$0, $1"),
    "cudaGraphGetNodes": "ENTER_CONTEXT(); *$2 = 1;",
    "cudaGraph(Exec)?Destroy": "ENTER_CONTEXT();",
    "cudaStreamWaitEvent": forward("cuStreamWaitEvent", "$0, $1, $2"),
    "cudaEventCreate(WithFlags)?": forward("cuEventCreate", "$0, 0"),
    "cudaEventRecord(WithFlags)?": forward("cuEventRecord", "$0, $1"),
    "cudaEventElapsedTime": forward("cuEventElapsedTime", "$0, $1, $2"),
    **{f"cuda{noun}{verb}": forward(f"cu{noun}{verb}", "$0")
       for noun in ("Stream", "Event") for verb in ("Destroy", "Query", "Synchronize")},
    "cudaLaunchKernelExC": "return cudaLaunchKernel($1, $0->gridDim, $0->blockDim, $2, 0, $0->stream);",
    "cudaFuncSetAttribute": forward("cuFuncSetAttribute", "(CUfunction)$0, (int)$1, $2"),
    "cudaFuncGetAttributes": "ENTER_CONTEXT(); memset($0, 0, sizeof *$0);"
                             "$0->maxThreadsPerBlock = 1024; $0->ptxVersion = $0->binaryVersion = 80;",
    "cudaOccupancyMaxActiveBlocksPerMultiprocessor(WithFlags)?": "ENTER_CONTEXT(); *$0 = 1;",
}

CUBLAS = {
    "cublas(Create_v2|LtCreate)":
        "if (FAILS(cudaFree(NULL))) return CUBLAS_STATUS_NOT_INITIALIZED; *$0 = malloc(1);",
    r"cublasLt\w+Create": "*$0 = malloc(sizeof **$0);",
    r"cublas\w*Destroy(_v2)?": "free($0);",
    r"cublasSet(Stream|Workspace|MathMode|PointerMode|SmCountTarget)(_v2)?|cublasLt\w+SetAttribute": "",
    "cublasGet(Math|Pointer)Mode(_v2)?": "*$1 = 0;",
    "cublasLtMatmulAlgoGetHeuristic": "memset($8, 0, sizeof *$8); *$9 = 1;",
    r"cublasLtMatmul|cublas([SDCZH](gem[mv]|dot)|Gemm|Dot)\w*":
        "dim3 one = {1, 1, 1};"
        "if (FAILS(cudaLaunchKernel(__func__, one, one, NULL, 0, NULL)))"
        " return CUBLAS_STATUS_EXECUTION_FAILED;",
}

CUDNN = {
    "cudnnCreate": "if (FAILS(cudaFree(NULL))) return CUDNN_STATUS_NOT_INITIALIZED; *$0 = malloc(1);",
    "cudnnCreateRNNDataDescriptor": "*$0 = malloc(1);",
    "cudnnDestroy((Tensor|Dropout|RNN|RNNData)Descriptor)?": "free($0);",
    "cudnnSet(Stream|TensorNdDescriptor|RNNDataDescriptor)|cudnnBackendFinalize": "",
    "cudnnDropoutGetStatesSize": "*$1 = 1;",
    "cudnnGetRNNTempSpaceSizes": "*$4 = 0; if ($5) *$5 = 0;",
    "cudnnGetStream": "*$1 = NULL;",
    r"cudnnGetBatchNormalization\w+Size": "*sizeInBytes = 0;",
    r"cudnnBackendExecute|cudnn(BatchNormalization|RNNBackward)\w+":
        "dim3 one = {1, 1, 1};"
        "if (FAILS(cudaLaunchKernel(__func__, one, one, NULL, 0, NULL)))"
        " return CUDNN_STATUS_EXECUTION_FAILED;",
}


def preprocess(source):
    return subprocess.run([*sys.argv[2:], "-E", "-P", "-"], input=source, text=True, check=True,
                          stdout=subprocess.PIPE).stdout


def find_prototypes(header, result):
    return dict(re.findall(rf"\b{result}\s+(cu\w+)\s*\(([^;{{]*)\)\s*;", header))


def parameter_names(parameters):
    return [re.findall(r"\w+", p)[-1] for p in parameters.split(",")]


def define_functions(prototypes, result, bodies, fallback):
    for name, parameters in prototypes.items():
        body = next((body for pattern, body in bodies.items() if re.fullmatch(pattern, name)), None)
        legacy = re.sub("_pt(sz|ds)$", "", name)
        if legacy != name and legacy in prototypes:
            body = f"trace(__func__); return {legacy}({', '.join(parameter_names(parameters))});"
        elif body is None:
            body = f'trace("UNSUPPORTED:{name}"); {fallback}'
        for index in re.findall(r"\$(\d)", body):
            body = body.replace(f"${index}", parameter_names(parameters)[int(index)])
        yield f"__attribute__((weak)) {result} {name}({parameters}) {{ {body} return 0; }}"


def define_error_names(header, signature, pattern, fallback):
    names = {value: name for name, value in re.findall(rf"\b({pattern})\s*=\s*(\d+)", header)}
    cases = "".join(f'case {value}: return "{name}";' for value, name in names.items())
    return f"const char *{signature} {{ switch (error) {{ {cases} default: return {fallback}; }} }}"


def define_entry_points(header, prototypes):
    """Pairs each function's exported symbols with the CUDA versions in cudaTypedefs.h, newest first."""
    versions, symbols = defaultdict(set), defaultdict(list)
    for name, version, suffix in re.findall(r"PFN_(cu[A-Za-z0-9]+)_v(\d+)(_pt..)?\b", header):
        versions[name, bool(suffix)].add(int(version))
    for symbol in prototypes:
        symbols[symbol.split("_")[0], "_pt" in symbol].append(symbol)
    yield "const struct entry_point entry_points[] = {"
    for key in sorted(symbols, reverse=True):
        for version, symbol in zip(sorted(versions[key])[::-1], sorted(symbols[key])[::-1], strict=False):
            yield f'{{"{key[0]}", {version}, {int(key[1])}, {symbol}}},'
    yield "{0}};"


def write(path, *lines):
    Path(path).write_text("\n".join(lines) + "\n")


def main():
    source = ("#define __CUDA_API_VERSION_INTERNAL\n#define __CUDA_API_VERSION_INTERNAL_ODR\n"
              "#include <cudaTypedefs.h>")
    header = preprocess(source)
    prototypes = find_prototypes(header, "CUresult")
    write("driver_api.h", source, *(f"#undef {name}" for name in prototypes))
    write("driver_generated.c", '#include "driver.h"',
          *define_functions(prototypes, "CUresult", DRIVER, "ENTER_QUERY(); return CUDA_ERROR_NOT_SUPPORTED;"),
          *define_entry_points(header, prototypes),
          define_error_names(header, "error_name(CUresult error)", r"CUDA_SUCCESS|CUDA_ERROR_\w+", "NULL"))
    if sys.argv[1] == "driver":
        return

    source = '#include "runtime.h"\ncudaError_t cudaProfilerStart(void); cudaError_t cudaProfilerStop(void);'
    header = preprocess(source)
    write("runtime_generated.c", source,
          *define_functions(find_prototypes(header, "cudaError_t"), "cudaError_t", RUNTIME,
                            "TRY(cudaErrorNotSupported);"),
          define_error_names(header, "cudaGetErrorName(cudaError_t error)", r"cudaSuccess|cudaError\w+",
                             '"unrecognized error code"'))

    source = '#include "runtime.h"\n#include <cublas_v2.h>\n#include <cublasLt.h>'
    write("cublas_generated.c", source,
          *define_functions(find_prototypes(preprocess(source), "cublasStatus_t"), "cublasStatus_t", CUBLAS,
                            "return CUBLAS_STATUS_NOT_SUPPORTED;"))

    source = '#include "runtime.h"\n#include <cudnn.h>'
    write("cudnn_generated.c", source,
          *define_functions(find_prototypes(preprocess(source), "cudnnStatus_t"), "cudnnStatus_t", CUDNN,
                            "return CUDNN_STATUS_NOT_SUPPORTED;"))


if __name__ == "__main__":
    main()
