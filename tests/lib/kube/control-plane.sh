#!/bin/bash
# Process 1 of the cluster, in its folder: a bridge, the control plane and DNS. No route leads out.
# It then obeys "on N" and "off N" from the pipe `power`. The file nodeN/pid exists while that node is on.
# Hosts are in 10.77.0.0/24, the pods of node N in 10.78.N.0/24, and services in 10.79.0.0/24.
set -eu
[ $$ = 1 ] || { echo "$0 changes its host's network; start it with isolate.sh" >&2 && exit 2; }
# Otherwise the bridge's MAC address would change with its ports.
ip link add br0 address 02:00:00:00:00:01 type bridge
ip address add 10.77.0.1/24 dev br0
ip link set br0 up
ip route add 10.79.0.0/24 via 10.77.0.11
sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0

openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=kubernetes -days 30 \
    -addext subjectAltName=IP:10.77.0.1,IP:10.79.0.1,DNS:kubernetes.default.svc 2>openssl.txt
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens
kubectl config set-cluster test --server=https://10.77.0.1:6443 --certificate-authority="$PWD/api.crt"
kubectl config set-credentials admin --token="$token"
kubectl config set-context test --cluster=test --user=admin --namespace=jhub
kubectl config use-context test

etcd --data-dir=/run/etcd --logger=zap --log-level=error >etcd.log 2>&1 &
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=10.77.0.1 --advertise-address=10.77.0.1 \
    --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens --authorization-mode=RBAC \
    --service-cluster-ip-range=10.79.0.0/24 --allow-privileged --service-account-key-file=api.key \
    --service-account-signing-key-file=api.key --service-account-issuer=https://kubernetes.default.svc \
    --kubelet-preferred-address-types=InternalIP >apiserver.log 2>&1 &
until kubectl get --raw /readyz >/dev/null 2>&1; do kill -0 $!; sleep 1; done
kubectl create namespace jhub
kube-controller-manager --kubeconfig="$KUBECONFIG" --secure-port=0 --leader-elect=false --root-ca-file=api.crt \
    --service-account-private-key-file=api.key --flex-volume-plugin-dir=/run/flex >controllers.log 2>&1 &
kube-scheduler --kubeconfig="$KUBECONFIG" --secure-port=0 --leader-elect=false >scheduler.log 2>&1 &

mkdir /run/hosts
dnsmasq -k -u root -C /dev/null --pid-file= --no-resolv --no-hosts --local=/#/ --hostsdir=/run/hosts \
    --listen-address=10.77.0.1 --bind-interfaces --log-facility="$PWD/dns.log" &
record='{.spec.clusterIP} {.metadata.name}.{.metadata.namespace}.svc.cluster.local{"\n"}'
while kubectl get services -A --watch -o "jsonpath=$record"; do :; done | # the server ends a watch within an hour
    while read -r address name; do echo "$address $name" >"/run/hosts/$name"; done &

power_on() {
    isolate.sh "node$1" node.sh "$1" >"node$1.log" 2>&1 </dev/null &
    while [ "/proc/$!/ns/net" -ef /proc/1/ns/net ]; do sleep 0.1; done
    ip link add "veth$1" type veth peer name eth0 address "02:00:00:00:00:1$1" netns $!
    ip link set "veth$1" master br0 up
    ip route replace "10.78.$1.0/24" via "10.77.0.1$1"
    echo $! >"node$1/pid"
}

power_off() {
    pid=$(cat "node$1/pid")
    ip link delete "veth$1" # first, so that no peer sees a connection close
    kill -KILL "$(pgrep -P "$pid")"
    wait "$pid" || true
    rm "node$1/pid"
}

mkfifo power.new
exec <>power.new
mv power.new power # only now: a pipe that nobody has open drops its data
while read -r state node; do "power_$state" "$node"; done
