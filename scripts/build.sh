#!/bin/sh
# `make build`: packages, compiled programs, Python environment. Does only what is missing.
set -eu
cd "$(dirname "$0")/.."
scripts/setup.sh build
. scripts/toolchain.sh
scripts/blake3.sh
scripts/configure.sh build -Dinterpreter="$base_python"
scripts/progress.sh build build/meson-logs/ninja.txt ninja -C build
# Kernels cannot cache bytecode if build/ is read-only to them or PYTHONDONTWRITEBYTECODE is set.
"$base_python" -m compileall -q build/python/reitos
scripts/pyenv.sh build/venv python/requirements.txt python tools/*/python/reitos
scripts/web.sh
