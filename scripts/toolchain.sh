# Sourced at the top of the source tree: activates the toolchain that scripts/setup.sh selected.
#   build/toolchain     a link to conda-forge's toolchain; absent if the system's is used
#   build/interpreter   the path of an installed Python, if /usr/bin/python3 does not suit
# Sets $toolchain (a folder, or empty), $base_python, and $werror (Meson's option, true if WERROR=1).
# shellcheck shell=sh disable=SC2034
toolchain=
base_python=/usr/bin/python3
if [ -d build/toolchain ]; then
    toolchain=$(readlink build/toolchain)
    base_python=$toolchain/bin/python3
    export PATH="$toolchain/bin:$PATH" PKG_CONFIG_LIBDIR="$toolchain/lib/pkgconfig"
    export PKG_CONFIG="$toolchain/bin/pkg-config.bin" # its wrapper also searches /usr/lib64
    # Environment modules set these, and would mix their libraries in.
    unset CC CPPFLAGS CFLAGS LDFLAGS AR CPATH C_INCLUDE_PATH LIBRARY_PATH PKG_CONFIG_PATH
else
    if [ -f build/interpreter ]; then
        base_python=$(cat build/interpreter)
    fi
    if [ -n "${CONDA_PREFIX:-}" ]; then # an active environment's compiler does not find the system's libraries
        export PATH="/usr/bin:/bin:$PATH"
        unset CC CPPFLAGS CFLAGS LDFLAGS AR
    fi
fi

werror=false
if [ "${WERROR:-}" = 1 ]; then
    werror=true
fi
