#!/bin/sh
# Builds the portable wheel:  packaging/wheel/build.sh OUTDIR
# One wheel serves every supported Python, as a kernel's version can differ from the server's.
# Run it from the top of the source tree. build-wheel/ is kept, so that the next build is incremental.
set -eu
out=$1
tag=manylinux_2_28_x86_64
other_pythons="3.11.17 3.12.15 3.13.16 3.14.8"
[ "$(uname -m)" = x86_64 ] || { echo "dist: the portable wheel is for x86-64; use pip install ." >&2 && exit 1; }

# shellcheck disable=SC2046  # a list of words
tools=$(scripts/conda-env.sh toolchain $(grep -v '^#' packaging/wheel/conda-packages.txt))
headers=
for version in $other_pythons; do
    abi=cpython # later versions also have free-threaded builds
    case $version in 3.11.* | 3.12.*) ;; *) abi=cp$(echo "${version%.*}" | tr -d .) ;; esac
    folder=$(scripts/conda-env.sh "headers-$version" --no-deps "python=$version=*_$abi")
    headers=$headers${headers:+,}$folder/include/python${version%.*}
done
scripts/blake3.sh
if [ ! -f build/blake3/c/blake3.h ]; then
    echo "dist: unpack the sources of BLAKE3 so that build/blake3/c/blake3.h exists" >&2
    exit 1
fi
PYTHON=$tools/bin/python scripts/testenv.sh dist packaging/wheel/requirements.txt

prefix=$tools/bin/x86_64-conda-linux-gnu
unset CPPFLAGS CFLAGS LDFLAGS MESON PKG_CONFIG_PATH
export CC="$(command -v ccache) $prefix-gcc" AR="$prefix-ar" STRIP="$prefix-strip" CCACHE_NOHASHDIR=1
export PKG_CONFIG="$tools/bin/pkg-config" PKG_CONFIG_LIBDIR="$tools/lib/pkgconfig"
PATH=$(realpath build/venv-dist)/bin:$PATH

# Meson keeps the compiler and the libraries that it first found.
if [ "$(cat build-wheel/.toolchain 2>/dev/null || true)" != "$tools" ]; then
    rm -rf build-wheel
    mkdir build-wheel
    echo "$tools" >build-wheel/.toolchain
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$work" \
    --config-settings=build-dir=build-wheel --config-settings=setup-args="-Dpython_headers=$headers" \
    --config-settings=setup-args=-Dwerror=true --config-settings=setup-args=-Ddebug=false .

wheel unpack --dest "$work/tree" "$work"/*.whl >/dev/null
python packaging/wheel/bundle.py "$work"/tree/* "$tools" "py3-none-$tag"
mkdir -p "$work/packed" "$out"
wheel pack --dest-dir "$work/packed" "$work"/tree/* >/dev/null
auditwheel show "$work"/packed/*.whl >"$work/audit"
if ! tr '\n' ' ' <"$work/audit" | grep -qE 'platform +tag: +"manylinux_2_(1[0-9]|2[0-8])_x86_64"'; then
    cat "$work/audit" >&2
    echo "dist: the wheel does not satisfy $tag" >&2
    exit 1
fi
mv "$work"/packed/*.whl "$out"
