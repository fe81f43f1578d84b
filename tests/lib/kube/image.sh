#!/bin/bash
# image.sh CACHE WHEEL: builds packaging/kubernetes/Containerfile, and unpacks it in CACHE/containerd, which each
# node copies. Run it from the top of the source tree, in new mount and PID namespaces.
# No registry is used: a debootstrap tree from the host's package sources replaces the base image.
set -euo pipefail
cache=$1 wheel=$2 work=$1/work
base=docker.io/library/debian:bookworm-slim
mount -t tmpfs tmpfs /run/lock
buildah() { command buildah --root "$cache/layers" --runroot /run/lock/buildah --storage-driver overlay "$@"; }
ctr() { "$cache/tools/usr/bin/ctr" --address /run/lock/containerd.sock --namespace k8s.io "$@"; }

# commit_folder FOLDER IMAGE SETTING...
commit_folder() {
    container=$(buildah from scratch)
    buildah add --quiet "$container" "$1" /
    buildah config "${@:3}" "$container"
    buildah commit --quiet --rm "$container" "$2"
}

rm -rf "$work"
mkdir -p "$work"/{pause,context/{dist,packaging}}
# Installing this package would start a service, and remove Docker's containerd.
if [ ! -d "$cache/tools" ]; then
    (cd "$work" && apt-get download -qq containerd && dpkg -x containerd_*.deb tools && mv tools "$cache")
fi
if ! buildah inspect --type image $base >/dev/null 2>&1; then
    printf '#include <signal.h>\n#include <unistd.h>\nint main(void) { signal(SIGTERM, _exit); for (;;) pause(); }' |
        cc -static -x c -o "$work/pause/pause" -
    commit_folder "$work/pause" localhost/pause:test --entrypoint '["/pause"]'
    # shellcheck disable=SC2016  # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' 'Label: Debian' | sed -n 1p)
    unshare --mount debootstrap --variant=minbase bookworm "$work/base" ${mirror:+"$mirror"}
    rm "$work"/base/var/cache/apt/archives/*.deb
    certificates=/usr/local/share/ca-certificates # of a site's package proxy
    [ ! -d $certificates ] || cp -r --parents $certificates "$work/base"
    commit_folder "$work/base" $base --env PATH=/usr/local/bin:/usr/sbin:/usr/bin \
        --env PIP_CERT=/etc/ssl/certs/ca-certificates.crt
fi

cp -r packaging/kubernetes "$work/context/packaging"
cp "$wheel" "$work/context/dist"
buildah bud --layers --isolation chroot --pull-never --tag localhost/reitos-notebook:test \
    --file "$work/context/packaging/kubernetes/Containerfile" "$work/context"
buildah rmi --prune

id=$(buildah images --quiet localhost/reitos-notebook:test)
[ ! -e "$cache/containerd/image-$id" ] || exit 0
# When an import replaces an image, containerd's garbage collector can delete the layers that both share.
rm -rf "$cache/containerd"
sed 's/^disabled_plugins = \[/&"io.containerd.grpc.v1.cri", /' tests/lib/kube/containerd.toml >"$work/containerd.toml"
"$cache/tools/usr/bin/containerd" --config "$work/containerd.toml" --root "$cache/containerd" \
    --state /run/lock/containerd --address /run/lock/containerd.sock --log-level error &
until ctr version >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
for name in pause reitos-notebook; do
    buildah push --quiet "localhost/$name:test" "docker-archive:$work/$name.tar:localhost/$name:test"
    ctr images import "$work/$name.tar"
done
kill $!
wait
touch "$cache/containerd/image-$id"
rm -rf "$work"
