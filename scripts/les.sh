#!/bin/sh
# `make les`, after `make build`: builds build/reitos-les and adds its binding to build/venv.
set -eu
cd "$(dirname "$0")/.."
scripts/setup.sh les
. scripts/toolchain.sh
grep -qs tools/les build/les/build.ninja || rm -rf build/les
scripts/configure.sh build/les tools/les --pkg-config-path "$PWD/build/meson-uninstalled" \
    -Dc_args="['-idirafter', '$PWD/src/common', '-idirafter', '$PWD/src/saving']"
ninja -C build/les --quiet
ln -sfn les/reitos-les build/reitos-les

site=$(build/venv/bin/python -c 'import sysconfig; print(sysconfig.get_path("platlib"))')
for package in build/les/python/reitos_les "$site/reitos_les"; do
    mkdir -p "$package"
    cp tools/les/python/reitos_les/*.py "$package"
    ln -sfnr build/les/libreitos-les.so "$package"
done
