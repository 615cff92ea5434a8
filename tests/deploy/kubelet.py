"""One Kubernetes node: containerd, a kubelet and kube-proxy, with pods on a bridge."""

import json
import resource
from pathlib import Path

import images
from control_plane import HOST, SERVICES, ControlPlane
from support import daemon, needs, run, scratch, succeeds, until

NODE = "worker"
PODS = "10.77.0.0/24"
CTR = ["ctr", "--namespace=k8s.io"]


def create_bridge() -> None:
    # A bridge without an address of its own takes that of a port, and changes it when that pod goes.
    run("ip", "link", "add", "cni0", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "address", "add", f"{HOST}/24", "dev", "cni0")
    run("ip", "link", "set", "cni0", "up")
    run("ip", "route", "add", SERVICES, "dev", "cni0")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def start(api: ControlPlane) -> None:
    needs("containerd", "ctr", "runc", "catatonit", "kubelet", "kube-proxy", "iptables", "conntrack")
    start_containerd()
    directory = scratch()
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock",
        "cgroupDriver": "cgroupfs",
        # The tests may not raise a limit, or lower their score.
        "oomScoreAdj": 0,
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
        "failSwapOn": False,
        "resolvConf": "",
        "clusterDNS": [HOST],
        "clusterDomain": "cluster.local",
        # The machine's disk may be nearly full, and no image can be pulled again.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"memory.available": "100Mi"},
        "syncFrequency": "10s",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
    }
    (directory / "config.json").write_text(json.dumps(config))
    common = [f"--kubeconfig={api.kubeconfig}", f"--hostname-override={NODE}"]
    paths = [f"--config={directory}/config.json", f"--root-dir={directory}", f"--cert-dir={directory}/pki"]
    kubelet = daemon("kubelet", *common, *paths, f"--node-ip={HOST}", f"--volume-plugin-dir={directory}/volumes")
    proxy = ["--proxy-mode=iptables", f"--cluster-cidr={PODS}", "--conntrack-max-per-core=0", "--oom-score-adj=0"]
    daemon("kube-proxy", *common, *proxy)

    def is_ready() -> bool:
        assert kubelet.poll() is None, "the kubelet exited; see target/deploy-kubelet.log"
        node = api.get(f"api/v1/nodes/{NODE}")
        return bool(node) and not node["spec"].get("taints")

    until("the Kubernetes node is ready", is_ready)


def start_containerd() -> None:
    directory = scratch()
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    (directory / "pods.conflist").write_text(json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}))
    config = f"""
        version = 2
        root = "{directory}/root"
        disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/pause:1"
        restrict_oom_score_adj = true
        disable_apparmor = true
        cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{directory}"}}
    """
    (directory / "containerd.toml").write_text(config)
    daemon("containerd", f"--config={directory}/containerd.toml")
    until("containerd responds", lambda: succeeds(*CTR, "version"))
    for archive in [*images.ours(), images.build("pause", {"catatonit": "catatonit"}, ["/bin/catatonit", "-P"])]:
        run(*CTR, "images", "import", archive)
