#!/bin/sh
# Builds a wheel that contains its shared libraries:  packaging/wheel/build.sh OUTDIR [PIP-OPTION...]
# PYTHON selects the interpreter that the wheel is for. Run it from the top of the source tree.
set -eu
out=$1
shift
scripts/testenv.sh dist packaging/wheel/requirements.txt
PATH=$PWD/build/venv-dist/bin:$PATH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

python -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$work/plain" "$@" .
wheel unpack --dest "$work/tree" "$work"/plain/*.whl >/dev/null
tree=$(echo "$work"/tree/*)

# auditwheel cannot see libraries that are loaded with dlopen(). Once they are in the wheel, it
# bundles their dependencies too.
plugin=$(pkg-config --variable=libdir libwebsockets)/libwebsockets-evlib_uv.so
curl=$(pkg-config --variable=libdir libcurl)/libcurl.so.4
mkdir "$tree/reitos.libs"
cp "$plugin" "$curl" "$tree/reitos.libs"

# The licences of the bundled libraries require their notices. Debian's refer to common-licenses.
licenses=$(echo "$tree"/*.dist-info)/licenses
cp -RL /usr/share/common-licenses "$licenses"
linked=$(ldd "$tree"/_reitos/bin/* "$plugin" "$curl" | awk '$2 == "=>" { print "*/" $1 }' | sort -u)
for package in libxxhash-dev $(echo "$linked" | xargs dpkg-query --search "$plugin" "$curl" | cut -d: -f1 | sort -u); do
    cp "/usr/share/doc/$package/copyright" "$licenses/$package.txt"
done

wheel pack --dest-dir "$work" "$tree" >/dev/null
auditwheel repair --strip --wheel-dir "$out" "$work"/*.whl 2>"$work/log" || { cat "$work/log" >&2 && exit 1; }
