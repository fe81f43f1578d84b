#!/bin/bash
# isolate.sh NAME COMMAND...: runs COMMAND as process 1 of a host with its own namespaces, until the caller exits.
# A new child NAME of each of the caller's control groups (v1) becomes the root of the host's, and is listed in
# the file NAME.cgroups.
set -eu
name=$1
used=' cpu cpuacct cpuset memory devices freezer blkio pids hugetlb name=systemd '
mounts='mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /sys/fs/cgroup'
while IFS=: read -r _ controllers parent; do
    [[ $used == *" ${controllers%%,*} "* ]] || continue
    top=/sys/fs/cgroup/${controllers#name=}
    group=$top$parent/$name
    echo "$group" >>"$name.cgroups"
    mkdir -p "$group"
    if [ "$controllers" = cpuset ]; then
        for file in cpuset.cpus cpuset.mems; do cat "$top$parent/$file" >"$group/$file"; done
    fi
    echo $$ >"$group/cgroup.procs"
    mounts+="; mkdir $top; mount -t cgroup -o ${controllers/name=/none,name=} cgroup $top"
done <<<"$(cat /proc/self/cgroup)"
exec setpriv --pdeathsig KILL unshare --net --mount --pid --uts --ipc --cgroup --kill-child --mount-proc \
    sh -ec "$mounts"'; mount -t tmpfs tmpfs /run; hostname "$0"; ip link set lo up; exec "$@"' "$@"
