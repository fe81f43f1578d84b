#!/bin/sh
# `make dist`: builds the portable wheel and a Debian package in dist/.
# `make wheel` passes "wheel", which leaves out the Debian package.
set -eu
cd "$(dirname "$0")/.."
scripts/setup.sh build
. scripts/toolchain.sh
export CCACHE_NOHASHDIR=1 # the Debian package has the compiler arguments of build/
if [ "${1:-}" != wheel ]; then
    scripts/setup.sh dist
    echo "dist: building the Debian package"
    packaging/deb/build.sh dist
fi
echo "dist: building the wheel"
packaging/wheel/build.sh dist
ls -1 dist/*
