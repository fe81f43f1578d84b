#!/bin/sh
# Builds everything for aarch64 in build-aarch64, whose programs Meson runs with qemu. After `make build`.
# Debian's arm64 libraries are unpacked into the user's cache directory, not installed.
set -eu
cd "$(dirname "$0")/.."
. scripts/toolchain.sh
packages="libcmocka-dev libpython3-dev $(grep -o '^lib[^ ]*-dev' scripts/packages-build.txt)"
cache=${XDG_CACHE_HOME:-$HOME/.cache}/reitos
sysroot=$cache/arm64-$(echo "$packages" | sha256sum | cut -c1-12)

arm64_apt() {
    apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o APT::Sandbox::User="$(id -un)" \
        -o Dir::State::Lists="$work/lists" -o Dir::State::status="$work/status" -o Dir::Cache="$work" \
        -o Debug::NoLocking=true "$@"
}

if [ ! -d "$sysroot" ]; then
    echo "setup: Debian's arm64 libraries into $sysroot"
    mkdir -p "$cache"
    work=$(mktemp -d "$sysroot.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    mkdir -p "$work/lists/partial" "$work/archives/partial"
    : >"$work/status"
    arm64_apt update
    # shellcheck disable=SC2086  # a list of words
    arm64_apt install --download-only --no-install-recommends $packages >/dev/null
    for package in "$work"/archives/*.deb; do
        dpkg-deb --extract "$package" "$work/root"
    done
    find "$work/root" -type l -lname '/*' -printf '%p %l\n' | while read -r link target; do
        ln -sfnr "$work/root$target" "$link"
    done
    cat >"$work/root/meson.ini" <<CROSS
[binaries]
c = ['ccache', 'aarch64-linux-gnu-gcc', '--sysroot=$sysroot']
ar = 'aarch64-linux-gnu-ar'
strip = 'aarch64-linux-gnu-strip'
pkgconfig = 'pkg-config'
exe_wrapper = ['qemu-aarch64', '-L', '$sysroot']
[properties]
sys_root = '$sysroot'
pkg_config_libdir = ['$sysroot/usr/lib/aarch64-linux-gnu/pkgconfig', '$sysroot/usr/share/pkgconfig']
[host_machine]
system = 'linux'
cpu_family = 'aarch64'
cpu = 'aarch64'
endian = 'little'
CROSS
    mv "$work/root" "$sysroot"
fi

if [ ! -f build-aarch64/build.ninja ] || ! grep -qF "$sysroot" build-aarch64/build.ninja; then
    rm -rf build-aarch64
fi
scripts/configure.sh build-aarch64 --cross-file "$sysroot/meson.ini" -Doptimization=1 -Ddebug=false
ninja -C build-aarch64 --quiet
