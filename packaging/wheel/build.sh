#!/bin/sh
# Builds the portable wheel:  packaging/wheel/build.sh OUTDIR
# One wheel serves every supported Python, as a kernel's version can differ from the server's.
# Run it from the top of the source tree. build-wheel/ is kept, so that the next build is incremental.
set -eu
out=$1
. scripts/toolchain.sh
machine=$(uname -m)
tag=manylinux_2_28_$machine
other_pythons="3.11.17 3.12.15 3.13.16 3.14.8 3.15.1"

packages=$(grep -v '^#' packaging/wheel/conda-packages.txt)
if [ "$machine" != x86_64 ]; then # the same versions, in this architecture's builds
    packages=$(echo "$packages" | cut -d= -f1,2 | sed 's/linux-64/@PLATFORM@/')
fi
# shellcheck disable=SC2086  # a list of words
tools=$(scripts/conda-env.sh toolchain $packages)
headers=
set -- "$PWD/build-wheel" "$tools" # the cache, for describe-cache.sh
for version in $other_pythons; do
    abi=cpython # later versions also have free-threaded builds
    case $version in 3.11.* | 3.12.*) ;; *) abi=cp$(echo "${version%.*}" | tr -d .) ;; esac
    folder=$(scripts/conda-env.sh "headers-$version" --no-deps "python=$version=*_$abi")
    headers=$headers${headers:+,}$folder/include/python${version%.*}
    set -- "$@" "$folder"
done
scripts/blake3.sh
if [ ! -f build/blake3/c/blake3.h ]; then
    echo "dist: the wheel will hash with SHA-256. For BLAKE3, unpack its sources in build/blake3." >&2
fi
PYTHON=$tools/bin/python scripts/testenv.sh dist packaging/wheel/requirements.txt

compiler=$(echo "$tools"/bin/*-conda-linux-gnu-gcc)
prefix=${compiler%-gcc}
unset CPPFLAGS CFLAGS LDFLAGS MESON PKG_CONFIG_PATH
export CC="$(command -v ccache) $prefix-gcc" AR="$prefix-ar" STRIP="$prefix-strip" CCACHE_NOHASHDIR=1
export PKG_CONFIG="$tools/bin/pkg-config.bin" PKG_CONFIG_LIBDIR="$tools/lib/pkgconfig"
PATH=$(realpath build/venv-dist)/bin:$PATH

# Meson keeps the compiler and the libraries that it first found.
if [ "$(cat build-wheel/.toolchain 2>/dev/null || true)" != "$tools" ]; then
    rm -rf build-wheel
    mkdir build-wheel
    echo "$tools" >build-wheel/.toolchain
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Without pip, which hides the output from which the progress is read.
scripts/progress.sh dist "$work/log" python -c '
import sys, mesonpy
mesonpy.build_wheel(sys.argv[1], {"build-dir": "build-wheel", "setup-args": sys.argv[2:]})' \
    "$work" -Dpython_headers="$headers" -Dwerror="$werror" -Ddebug=false

echo "dist: adding the libraries to the wheel"
wheel unpack --dest "$work/tree" "$work"/*.whl >/dev/null
python packaging/wheel/bundle.py "$work"/tree/* "$tools" "py3-none-$tag"
mkdir -p "$work/packed" "$out"
wheel pack --dest-dir "$work/packed" "$work"/tree/* >/dev/null
auditwheel show "$work"/packed/*.whl >"$work/audit"
if ! tr '\n' ' ' <"$work/audit" | grep -qE 'platform +tag: +"manylinux_2_(1[0-9]|2[0-8])_'"$machine"; then
    cat "$work/audit" >&2
    echo "dist: the wheel does not satisfy $tag" >&2
    exit 1
fi
mv "$work"/packed/*.whl "$out"
packaging/wheel/describe-cache.sh "$@" "$(realpath build/venv-dist)"
