#!/bin/bash
# Process 1 of node $1: containerd, the kubelet and kube-proxy. Its disk is the folder node$1.
set -eu
[ $$ = 1 ] || { echo "$0 changes its host's mounts; start it with isolate.sh" >&2 && exit 2; }
address=10.77.0.1$1 here=$(dirname "$0")
cd "node$1"
mkdir -p log /run/cni-config /run/sysctl
mount --bind lib /var/lib
mount --bind log /var/log

# These settings are not namespaced. The kubelet sees copies with the values that it wants, and can write none.
for part in vm kernel fs; do mount --bind -o ro /proc/sys/$part /proc/sys/$part; done
for pair in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    setting=/proc/sys/${pair%=*}
    echo "${pair#*=}" >"/run/sysctl/${setting##*/}"
    [ ! -e "$setting" ] || mount --bind "/run/sysctl/${setting##*/}" "$setting"
done
mount --make-rshared /

until [ -e /sys/class/net/eth0 ]; do sleep 0.1; done
ip address add "$address/24" dev eth0
ip link set eth0 up
ip route add default via 10.77.0.1
sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
cat >/run/cni-config/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.78.$1.0/24"}}]}
END

containerd --config "$here/containerd.toml" >containerd.log 2>&1 &
until ctr version >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
: >kubelet.log
kubelet --config="$here/kubelet.yaml" --kubeconfig="$KUBECONFIG" --node-ip="$address" \
    --node-labels=nvidia.com/gpu.present=true >>kubelet.log 2>&1 &
until grep -q 'Successfully registered node' kubelet.log; do kill -0 $!; sleep 0.5; done
# In place of NVIDIA's device plugin: one GPU with four time-sliced replicas. Registering resets the count.
kubectl patch node "node$1" --subresource=status --type=merge -p '{"status": {"capacity": {"nvidia.com/gpu": "4"}}}'
# Zero leaves the machine's settings of connection tracking alone.
kube-proxy --kubeconfig="$KUBECONFIG" --proxy-mode=nftables --cluster-cidr=10.78.0.0/16 --oom-score-adj=0 \
    --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 \
    >proxy.log 2>&1 &
wait
