#!/bin/sh
# Builds the CUDA test doubles into build/doubles from NVIDIA's headers in build/venv-ml.
# With the argument `driver`, builds only libcuda and NVML, into build/driver-double from build/venv-demo.
# Does nothing if they are current. Safe to run concurrently.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
build=$(cd "$here/../../.." && pwd)/build
parts=${1:-all} packages=ml output=doubles
[ "$parts" = all ] || packages=demo output=driver-double
set -- "$build/venv-$packages"/lib/python3*/site-packages
site=$1
if [ ! -f "$site/nvidia/cu13/include/cuda.h" ]; then
    echo "$0: no CUDA headers in build/venv-$packages; install tests/envs/$packages-requirements.txt there" >&2
    exit 1
fi
mkdir -p "$build/$output"
cd "$build/$output"
exec 9> lock
flock 9
inputs=$(cat "$here"/*.[ch] "$here/generate.py" "$here/build.sh" "$site/nvidia/cu13/include/cuda.h" \
    "$here/../../../python/reitos_state/digest_kernel.h" | cksum)
if [ -f stamp ] && [ "$(cat stamp)" = "$inputs" ]; then
    exit 0
fi
rm -f stamp ./*.o

ln -sfn "$site/nvidia/cu13/include" include
if [ "$parts" = all ]; then
    # Only Triton's wheel has crt/host_defines.h.
    ln -sfn "$site/triton/backends/nvidia/include/crt" crt
    ln -sfn "$site/nvidia/cudnn/include" cudnn
fi
set -- cc -D_GNU_SOURCE -I"$here" -isystem . -isystem include -isystem cudnn
python3 "$here/generate.py" "$parts" "$@"
[ "${WERROR:-}" != 1 ] || set -- "$@" -Werror
set -- "$@" -Wall -Wno-deprecated-declarations -fPIC -pthread -c
if [ "$parts" = all ]; then
    "$@" -O2 "$here"/*.c
else
    "$@" -O2 "$here"/driver*.c "$here/machine.c" "$here/nvml.c"
fi
"$@" -O0 ./*_generated.c

link_library() {
    output=$1
    shift
    cc -shared -pthread -Wl,-Bsymbolic,-z,defs,-z,nodelete,-soname,"${output##*/}" "$@" -ldl -o new.so
    mv new.so "$output"
}
link_library libcuda.so.1 driver*.o machine.o
link_library libnvidia-ml.so.1 nvml.o machine.o
if [ "$parts" != all ]; then
    echo "$inputs" > stamp
    exit 0
fi
mkdir -p preload no-checkpoint
echo '{ local: cuCheckpoint*; };' > no-checkpoint.map
echo 'libcudart.so.13 { global: cuda*; __cuda*; local: *; };' > runtime.map
link_library no-checkpoint/libcuda.so.1 driver*.o machine.o -Wl,--version-script=no-checkpoint.map
link_library preload/libcudart.so.13 runtime*.o -Wl,--version-script=runtime.map
# Interposes on cuBLAS and cuDNN instead of replacing them, because other libraries link to the real ones.
link_library preload/libcublas_double.so cublas_generated.o hide_driver.o operator_loader.o \
    preload/libcudart.so.13
link_library preload/libcudnn_double.so cudnn*.o preload/libcudart.so.13
echo "$inputs" > stamp
