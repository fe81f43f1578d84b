#!/bin/sh
# `make dist`: builds a self-contained wheel and a Debian package in dist/.
set -eu
cd "$(dirname "$0")/.."
if [ -n "${CONDA_PREFIX:-}" ]; then # conda's compiler does not find Debian's libraries
    export PATH="/usr/bin:/bin:$PATH"
    unset CC CPPFLAGS CFLAGS LDFLAGS AR
fi
scripts/setup.sh build dist
# With the same Meson and flags, ccache compiles each file once for both packages.
export CCACHE_NOHASHDIR=1
if "${PYTHON:-/usr/bin/python3}" -c 'import sys; sys.exit(sys.version_info >= (3, 12))'; then
    MESON=$(command -v meson) && export MESON # Debian 12's is too old for later Pythons
fi
echo "dist: building the wheel"
packaging/wheel/build.sh dist --config-settings=setup-args=-Dwerror=true
echo "dist: building the Debian package"
packaging/deb/build.sh dist
ls -1 dist/*
