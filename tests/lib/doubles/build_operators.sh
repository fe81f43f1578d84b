#!/bin/sh
# Provides operators.cpp as build/doubles/operators.so, for the PyTorch in build/venv-ml. Run build.sh first.
# The library lives in the user's cache directory, keyed by all that goes into it, so that all clones share it.
# Safe to run concurrently.
set -eu
cd "$(dirname "$0")"
build=$(cd ../../.. && pwd)/build
set -- "$build"/venv-ml/lib/python3*/site-packages
site=$1

cache=${XDG_CACHE_HOME:-$HOME/.cache}/reitos/doubles
key=$({
    g++ --version && uname -m
    cat operators.cpp host_kernel.h build_operators.sh "$site/torch/version.py" "$build/doubles/include/cuda.h"
} | sha256sum | cut -c1-12)
library=$cache/operators-$key.so
mkdir -p "$cache"
exec 9> "$cache/lock"
flock 9

# Warnings are always errors, since CI may find a library that another clone has compiled.
# Optimization would only lengthen the compilation: the time goes into PyTorch's own CPU kernels.
if [ ! -f "$library" ]; then
    g++ -std=c++20 -Wall -Wextra -Werror -O0 -fPIC -shared -DAT_PER_OPERATOR_HEADERS \
        -isystem "$site/torch/include" -isystem "$build/doubles" -isystem "$build/doubles/include" \
        operators.cpp -L"$site/torch/lib" -ltorch_cpu -lc10 -lc10_cuda -o "$cache/new.so"
    mv "$cache/new.so" "$library"
fi
if [ "$(readlink "$build/doubles/operators.so")" != "$library" ]; then
    ln -sfn "$library" "$build/doubles/operators.so"
fi
