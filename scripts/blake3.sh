#!/bin/sh
# Lays BLAKE3's C sources into build/blake3, out of Debian's librust-blake3-dev, where the system
# has no libblake3. Without them (no apt, no network) the store names chunks by SHA-256: slower,
# and no less safe.
set -eu
cd "$(dirname "$0")/.."
[ ! -f build/blake3/c/blake3.h ] || exit 0
! pkg-config --exists libblake3 2>/dev/null || exit 0
command -v apt-get >/dev/null 2>&1 || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if (cd "$work" && apt-get download -qq librust-blake3-dev && dpkg-deb -x ./*.deb tree) >"$work/log" 2>&1 &&
    source=$(dirname "$(find "$work/tree" -path '*/c/blake3.h')") && [ -f "$source/blake3_sse2_x86-64_unix.S" ]; then
    mkdir -p build/blake3
    cp -r "$source" build/blake3/c
    echo "setup: BLAKE3's sources into build/blake3"
else
    echo "setup: BLAKE3 cannot be fetched; chunks are named by SHA-256"
fi
