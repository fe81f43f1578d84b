#!/bin/sh
# Builds a Debian package of everything that Meson installs:  packaging/deb/build.sh OUTDIR
# DEBFULLNAME and DEBEMAIL name its maintainer. Run it from the top of the source tree.
set -eu
umask 022
out=$1
. scripts/toolchain.sh
if [ -n "$toolchain" ]; then
    echo "dist: a Debian package needs Debian's libraries, but this clone uses conda-forge's; run \`make wheel\`" >&2
    exit 1
fi
# At the same depth as build/, so that ccache sees the same compiler arguments.
work=$(mktemp -d "$PWD/build-deb.XXXXXX")
trap 'rm -rf "$work"' EXIT
root=$work/debian/reitos

{ meson setup "$work" --prefix /usr -Dpackage=deb -Dwerror="$werror" &&
    meson install -C "$work" --strip --destdir "$root"; } \
    >"$work/log" 2>&1 || { tail -n 40 "$work/log" >&2 && exit 1; }
find "$root/usr/share/man" -type f -exec gzip -9n {} +
install -D -m 644 LICENSE "$root/usr/share/doc/reitos/copyright"
install -D -m 755 -t "$root/DEBIAN" packaging/deb/postinst packaging/deb/prerm packaging/deb/postrm
install -m 644 packaging/deb/triggers "$root/DEBIAN"
(cd "$root" && find usr -type f -exec md5sum {} + >DEBIAN/md5sums)

: >"$work/debian/control" # dpkg-shlibdeps requires the file
libraries=$(cd "$work" && find "$root/usr" -type f -executable -not -name '*.py' \
    -exec dpkg-shlibdeps --warnings=0 -O {} +)
sed -e "s/@VERSION@/$("$work/reitos" version | cut -d' ' -f2)/" \
    -e "s/@ARCHITECTURE@/$(dpkg --print-architecture)/" \
    -e "s/@MAINTAINER@/${DEBFULLNAME:-Local build} <${DEBEMAIL:-root@localhost}>/" \
    -e "s/@SIZE@/$(du -sk "$root/usr" | cut -f1)/" \
    -e "s/@LIBRARIES@/${libraries#shlibs:Depends=}/" packaging/deb/control.in >"$root/DEBIAN/control"
mkdir -p "$out"
dpkg-deb --root-owner-group --build "$root" "$out" >/dev/null
