#!/usr/bin/env bash
# Runs a Kubernetes node inside isolate.sh, with its files in the current directory.
#
#   node.sh NAME ZONE NODE-IP POD-SUBNET DNS-IP IMAGES
set -euo pipefail
readonly name=$1 zone=$2 node_ip=$3 pod_subnet=$4 dns_ip=$5 images=$6

if [[ -w /proc/sys/kernel/panic ]]; then
    echo 'node.sh would change the host; run it through isolate.sh' >&2
    exit 1
fi
hostname "$name"

# The kubelet insists on these settings of the whole machine, so plain files cover them.
for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --bind /dev/null /dev/kmsg
mkdir lib log cni
mount --bind lib /var/lib
mount --bind log /var/log
mount --make-rshared / # shares nothing with the host, because unshare has made the mounts private

cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "$pod_subnet"}
}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/coatcheck-pause:1"
restrict_oom_score_adj = true # for hosts without CAP_SYS_RESOURCE
disable_apparmor = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$dns_ip]
clusterDomain: cluster.local
resolvConf: ""
protectKernelDefaults: true
failSwapOn: false
oomScoreAdj: 0
evictionHard: {nodefs.available: "0%"}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/volume-plugins
END

containerd --config containerd.toml --log-level warn &
until ctr version >/dev/null 2>&1; do sleep 0.2; done
ctr --namespace k8s.io images import "$images"
kube-proxy --kubeconfig="$KUBECONFIG" --cluster-cidr=10.244.0.0/16 --conntrack-max-per-core=0 --oom-score-adj=0 &
kubelet --kubeconfig="$KUBECONFIG" --config=kubelet.yaml --node-ip="$node_ip" --housekeeping-interval=60s \
    --node-labels="topology.kubernetes.io/zone=$zone" &
wait -n
