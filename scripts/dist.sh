#!/bin/sh
# `make dist`: builds the portable wheel and a Debian package in dist/.
# `make wheel` passes "wheel", which leaves out the Debian package.
set -eu
cd "$(dirname "$0")/.."
if [ -n "${CONDA_PREFIX:-}" ]; then # conda's compiler does not find Debian's libraries
    export PATH="/usr/bin:/bin:$PATH"
    unset CC CPPFLAGS CFLAGS LDFLAGS AR
fi
scripts/setup.sh build dist
export CCACHE_NOHASHDIR=1 # the Debian package has the compiler arguments of build/
if [ "${1:-}" != wheel ]; then
    echo "dist: building the Debian package"
    packaging/deb/build.sh dist
fi
echo "dist: building the wheel"
packaging/wheel/build.sh dist
ls -1 dist/*
