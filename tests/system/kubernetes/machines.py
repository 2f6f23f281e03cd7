"""Kubernetes with IPv6 only. The control plane and DNS run in the sandbox itself, and each machine
in namespaces within it. No host has a default route."""

import json
import secrets
import subprocess
from pathlib import Path

from images import PAUSE
from nodes import until
from sandbox import isolated, shell

CONTROL, PODS, SERVICES = "fd00:1::100", "fd00:2::/32", "fd00:3::/112"
MACHINES = (1, 2, 3)
VOLUMES_PER_MACHINE = 10
# Seconds that any wait may take.
TIMEOUT = 300

CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "/var/lib/network"}}
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "address": "::", "clusterDNS": [CONTROL], "clusterDomain": "cluster.local", "resolvConf": "",
    "protectKernelDefaults": True, "oomScoreAdj": 0, "failSwapOn": False,
    "makeIPTablesUtilChains": False, "volumePluginDir": "/var/lib/volume-plugins",
    "imageGCHighThresholdPercent": 100, "evictionHard": {"nodefs.available": "0%"},
}
# With this cache, a name can lead to the former address of a pod for 30 s.
COREDNS = """
cluster.local {
    kubernetes {
        kubeconfig kubeconfig test
        ttl 30
    }
    cache 30
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
"""


def wait(description, condition):
    return until(description, condition, timeout=TIMEOUT, interval=1)


def succeeds(script):
    return shell(f"({script}) >/dev/null && echo yes || true") == "yes"


def resource(words):
    return json.loads(shell(f"kubectl get -o json --ignore-not-found {words}") or "{}")


def start_control_plane():
    token = secrets.token_hex()
    shell(f"""
        ip link add machines up address 02:00:00:00:01:00 type bridge
        ip address add {CONTROL}/64 dev machines
        ip route add {SERVICES} via fd00:1::1
        printf 'nameserver {CONTROL}\\nsearch default.svc.cluster.local\\n' >/run/resolv.conf
        cp --remove-destination /run/resolv.conf /run/etc/resolv.conf
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -keyout api.key \
            -out api.crt -addext subjectAltName=IP:{CONTROL}
        echo {token},admin,1,system:masters >tokens
        kubectl config set-cluster test --server 'https://[{CONTROL}]:6443' \
            --certificate-authority api.crt --embed-certs
        kubectl config set-credentials test --token {token}
        kubectl config set-context test --cluster test --user test
        kubectl config use-context test""")
    start_daemon("""etcd --data-dir /run/etcd --listen-peer-urls http://127.0.0.1:2380
        --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379""")
    start_daemon(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address {CONTROL}
        --advertise-address {CONTROL} --service-cluster-ip-range {SERVICES}
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens
        --service-account-key-file api.key --service-account-signing-key-file api.key
        --service-account-issuer test --kubelet-preferred-address-types InternalIP""")
    wait("the API server is ready", lambda: succeeds("kubectl get --raw /readyz"))
    options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    start_daemon(f"kube-controller-manager {options} --flex-volume-plugin-dir /run/plugins")
    start_daemon(f"kube-scheduler {options}")
    Path("Corefile").write_text(COREDNS)
    start_daemon("coredns")
    shell("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")
    default = {"storageclass.kubernetes.io/is-default-class": "true"}
    create([{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
             "metadata": {"name": "local", "annotations": default},
             "provisioner": "kubernetes.io/no-provisioner",
             "volumeBindingMode": "WaitForFirstConsumer"}])


def start_machine(number, archives):
    name, address = f"machine-{number}", f"fd00:1::{number}"
    folder = Path(name).resolve()
    files = folder / "var/lib"
    (files / "network").mkdir(parents=True)
    (files / "containerd.toml").write_text(CONTAINERD)
    (files / "kubelet.json").write_text(json.dumps(KUBELET))
    (files / "network/pods.conf").write_text(json.dumps({
        "cniVersion": "1.0.0", "name": "pods", "type": "ptp",
        "ipam": {"type": "host-local", "subnet": f"fd00:2:{number}::/64",
                 "routes": [{"dst": "fd00::/16"}]}}))
    shell(f"""ip netns add {name}
              ip link add {name} up master machines type veth peer name eth0 netns {name}
              ip -n {name} link set eth0 up
              ip -n {name} address add {address}/64 dev eth0 nodad
              ip route add fd00:2:{number}::/64 via {address}""")
    for other in set(MACHINES) - {number}:
        shell(f"ip -n {name} route add fd00:2:{other}::/64 via fd00:1::{other}")
    boot = f"""
        mount --make-rshared /
        containerd --config /var/lib/containerd.toml &>logs/{name}-containerd &
        until ctr version; do sleep 1; done
        for archive; do ctr --namespace k8s.io images import "$archive"; done
        kubelet --config /var/lib/kubelet.json --kubeconfig kubeconfig --node-ip {address} \
            &>logs/{name}-kubelet &
        kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --bind-address {address} \
            --cluster-cidr {PODS} --conntrack-max-per-core 0 --oom-score-adj 0 &>logs/{name}-proxy &
        wait"""
    network = ["nsenter", f"--net=/run/netns/{name}"]
    start(name, isolated(name, folder, network, ["bash", "-ec", boot, "bash", *archives]))
    create([volume(name, files, index) for index in range(VOLUMES_PER_MACHINE)])


def volume(machine, files, index):
    """A local volume. It serves one claim, so a new claim always gets an empty one."""
    (files / f"volume-{index}/lost+found").mkdir(parents=True)
    host = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
    return {
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{machine}-{index}"},
        "spec": {"capacity": {"storage": "50Gi"}, "accessModes": ["ReadWriteOnce"],
                 "storageClassName": "local", "local": {"path": f"/var/lib/volume-{index}"},
                 "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}}
                 }}


def create(objects):
    shell('kubectl create -f - <<<"$OBJECTS"', OBJECTS="\n".join(map(json.dumps, objects)))


def start_daemon(command):
    start(command.split()[0], command.split())


def start(name, line):
    """Starts a process that ends with the sandbox."""
    with open(f"logs/{name}", "w") as log:
        subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
