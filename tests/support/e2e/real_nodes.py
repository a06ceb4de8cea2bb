"""Real kubelets with containerd, on the real control plane. It runs inside hack/nodes/run.sh.

Each node has a network namespace on one bridge, and a routed subnet for its pods. The bridge also
has the address of the `kubernetes` Service, so pods reach the API server without kube-proxy.
"""

import base64
import json
import os
import resource
import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.certificates import SERVICE_ADDRESS
from tests.support.controlplane import ADMIN_TOKEN, ControlPlane, NodeMonitor
from tests.support.e2e import karpenter
from tests.support.real_time import eventually
from unmoor.model import names

BOOT = Path(__file__).parents[3] / "hack/nodes/boot.sh"
POD_IMAGE = "localhost/pod:test"
"""Its entry point is hack/nodes/pod.c."""
GATEWAY = "10.1.0.1"
TIMEOUT_S, POLL_S = 400.0, 0.2
CONTAINERD_CONFIG = """
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{image}"
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{directory}/cni" }}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ SystemdCgroup = {has_systemd} }}
"""


class Watch:
    """The changes to one collection, in the API server's order. Reading them costs no request."""

    def __init__(self, plane, path):
        file = plane.directory / f"{path.rpartition('/')[2]}.watch"
        kubectl = (plane.binaries / "kubectl", f"--kubeconfig={plane.kubeconfig}")
        self._process = plane.spawn([*kubectl, "get", f"--raw={path}?watch=1"], file)
        self._file, self._offset = file, 0
        self._history, self._current = [], {}

    def history(self):
        """Return every version of every object, oldest first."""
        assert self._process.poll() is None, f"the watch has ended; see {self._file}"
        with self._file.open("rb") as file:
            file.seek(self._offset)
            lines = [line for line in file if line.endswith(b"\n")]
        self._offset += sum(map(len, lines))
        for event in map(json.loads, lines):
            item = event["object"]
            self._history.append(item)
            self._current[item["metadata"]["name"]] = item
            if event["type"] == "DELETED":
                del self._current[item["metadata"]["name"]]
        return self._history

    def current(self):
        """Return the existing objects by name."""
        self.history()
        return dict(self._current)

    def close(self):
        self._process.kill()
        self._process.wait()


class RealCluster:
    """Starts and stops nodes. It also runs one for each Instance of the simulated cloud."""

    def __init__(self, plane, images):
        self.plane, self._images = plane, images
        self.nodes = Watch(plane, "/api/v1/nodes")
        self.pods = Watch(plane, "/api/v1/pods")
        self.endpoints = Watch(plane, "/apis/discovery.k8s.io/v1/endpointslices")
        self.instances = None
        self.running = {}
        self._numbers = {}

    def start_node(self, name, *flags, images=None):
        """Power a node on. One that ran before keeps its address and its disk."""
        directory = self.plane.directory / "nodes" / name
        if name not in self._numbers:
            self._numbers[name] = number = len(self._numbers) + 2
            _connect(name, number)
            self.configure_node(name, number, directory)
        env = {key: os.environ[key] for key in ("UNMOOR_NODES_CACHE", "UNMOOR_NODES_CGROUP")}
        env["IMAGES"] = images or self._images
        command = [BOOT, directory, f"--node-ip=10.1.0.{self._numbers[name]}", *flags]
        self.running[name] = self.plane.spawn(
            command, directory / "kubelet.log", PATH=os.environ["PATH"], **env
        )

    def stop_node(self, name):
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def watch_instances(self):
        """From now on, act as the cloud while waiting. The CRDs must be installed."""
        self.instances = Watch(self.plane, "/apis/sim.unmoor.dev/v1alpha1/instances")

    def until(self, what, probe):
        def checked():
            for name, process in self.running.items():
                assert process.poll() is None, f"node {name} has ended"
            for name, instance in self.instances.current().items() if self.instances else ():
                self._run_instance(name, instance["spec"])
            return probe()

        return eventually(what, checked, timeout_s=TIMEOUT_S, poll_s=POLL_S)

    def find_pods(self, prefix):
        return [pod for name, pod in self.pods.current().items() if name.startswith(prefix)]

    def wait_for_pods(self, prefix, count):
        """Wait until exactly `count` pods have this prefix, all of them ready, and return them."""

        def find():
            pods = self.find_pods(prefix)
            return len(pods) == count and all(map(is_ready, pods)) and pods

        return self.until(f"{count} ready pods of {prefix}", find)

    def wait_for_exit_code(self, name):
        """Return the exit code of a pod's container, also if the pod is gone."""

        def find():
            versions = (pod for pod in self.pods.history() if pod["metadata"]["name"] == name)
            return next(filter(None, (get_state(pod).get("terminated") for pod in versions)), None)

        return self.until(f"exit of pod {name}", find)["exitCode"]

    def describe(self):
        """Return what helps to understand a failure, since the files are removed afterwards."""
        commands = (
            "get nodes,pods,events --all-namespaces --output=wide",
            "logs --namespace=karpenter --selector=app.kubernetes.io/name --tail=40 --prefix",
        )
        parts = [self.plane.kubectl(*line.split(), check=False).stdout for line in commands]
        logs = sorted(self.plane.directory.glob("nodes/*/*.log"))
        return "\n".join([*parts, *(f"{log}:\n{log.read_text()[-3000:]}" for log in logs)])

    def close(self):
        for name in list(self.running):
            self.stop_node(name)
        for watch in filter(None, (self.nodes, self.pods, self.endpoints, self.instances)):
            watch.close()
        for name, number in self._numbers.items():
            run_ip(f"link delete node{number}", f"netns delete {name}")

    def _run_instance(self, name, spec):
        if name not in self._numbers:
            labels = spec["labels"] | {
                names.INSTANCE_TYPE: spec["instanceType"],
                names.ZONE: spec["zone"],
                names.CAPACITY_TYPE: spec["capacityType"],
            }
            taints = (f"{taint['key']}:{taint['effect']}" for taint in spec.get("taints", ()))
            self.start_node(
                name,
                f"--provider-id=sim:///{spec['zone']}/{name}",
                f"--node-labels={','.join(f'{key}={value}' for key, value in labels.items())}",
                *(f"--register-with-taints={taint}" for taint in taints),
            )
            self._set_phase(name, "Running")
        elif spec.get("terminate") and name in self.running:
            self.stop_node(name)
            self._set_phase(name, "Terminated")

    def _set_phase(self, name, phase):
        patch = f"--patch={json.dumps({'status': {'phase': phase}})}"
        self.plane.kubectl("patch", "instance", name, "--subresource=status", "--type=merge", patch)

    def build_kubeconfig(self, user, group):
        """The administrator impersonates the user, so it is authorized as that user is."""
        server = {
            "server": f"https://{SERVICE_ADDRESS}",
            "certificate-authority-data": base64.b64encode(
                self.plane.ca_file.read_bytes()
            ).decode(),
        }
        credentials = {"token": ADMIN_TOKEN, "as": user, "as-groups": [group]}
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "real", "cluster": server}],
            "users": [{"name": "own", "user": credentials}],
            "contexts": [{"name": "own", "context": {"cluster": "real", "user": "own"}}],
            "current-context": "own",
        }

    def configure_node(self, name, number, directory, root=None):
        """Write a node's files. `root` is the file system of a machine that runs systemd."""
        has_systemd = root is not None
        target = root / directory.relative_to("/") if root else directory
        (target / "cni").mkdir(parents=True)
        shutil.copy(self.plane.ca_file, target / "ca.crt")
        addresses = {
            "type": "host-local",
            "subnet": f"10.2.{number}.0/24",
            "routes": [{"dst": "0.0.0.0/0"}],
        }
        bridge = {"type": "bridge", "isGateway": True, "ipam": addresses}
        files = {
            "cni/pods.conflist": {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]},
            "kubeconfig": self.build_kubeconfig(f"system:node:{name}", "system:nodes"),
            "kubelet.json": _build_kubelet_config(directory / "ca.crt", has_systemd),
        }
        for path, content in files.items():
            (target / path).write_text(json.dumps(content))
        text = CONTAINERD_CONFIG.format(
            image=POD_IMAGE, directory=directory, has_systemd=json.dumps(has_systemd)
        )
        (target / "containerd.toml").write_text(text)


def _build_kubelet_config(ca_file, has_systemd):
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {"x509": {"clientCAFile": str(ca_file)}},
        "cgroupDriver": "systemd" if has_systemd else "cgroupfs",
        "makeIPTablesUtilChains": False,
        "hairpinMode": "none",
        "resolvConf": "",
        "volumePluginDir": "/var/lib/volume-plugins",
        # The machine's swap and disk usage must not matter.
        "failSwapOn": False,
        "evictionHard": {"memory.available": "1Mi"},
        "imageGCHighThresholdPercent": 100,
        # Changing these two needs a capability that root may lack in a container.
        "oomScoreAdj": int(Path("/proc/self/oom_score_adj").read_text()),
        "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
    }


def run_ip(*commands, namespace=""):
    options = ("-netns", namespace) if namespace else ()
    subprocess.run(["ip", *options, "-batch", "-"], input="\n".join(commands).encode(), check=True)


def _connect(name, number):
    run_ip(
        f"netns add {name}",
        f"link add node{number} up master cluster type veth peer name eth0 netns {name}",
        f"route add 10.2.{number}.0/24 via 10.1.0.{number}",
    )
    run_ip(
        "link set lo up",
        "link set eth0 up",
        f"address add 10.1.0.{number}/24 dev eth0",
        f"route add default via {GATEWAY}",
        namespace=name,
    )


def is_ready(item):
    """Return whether a node or a pod is ready, and is not being deleted."""
    conditions = {c["type"]: c["status"] for c in item["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in item["metadata"]


def is_in_service(node):
    is_marked = node["spec"].get("unschedulable") or node["spec"].get("taints")
    return is_ready(node) and not is_marked and "ShuttingDown" not in karpenter.conditions(node)


def get_state(pod):
    """Return the state of a pod's only container."""
    return pod["status"].get("containerStatuses", [{}])[0].get("state", {})


@contextmanager
def real_cluster(directory, node_grace_s=TIMEOUT_S, images="pod"):
    """Start a control plane without nodes. By default, a busy machine makes no node unreachable."""
    if "UNMOOR_NODES_CGROUP" not in os.environ:
        pytest.skip("real nodes need namespaces of their own: run `make e2e-nodes` as root")
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "this network is not private"
    run_ip(
        "link set lo up",
        # Without an address of its own, a bridge changes it whenever a port is added.
        "link add cluster up address 02:00:00:00:00:01 type bridge",
        f"address add {GATEWAY}/24 dev cluster",
        f"address add {SERVICE_ADDRESS}/32 dev cluster",
    )
    args = (
        "--bind-address=0.0.0.0",
        "--authorization-mode=Node",  # in addition to RBAC
        "--enable-admission-plugins=NodeRestriction",
        "--kubelet-preferred-address-types=InternalIP",
        f"--kubelet-client-certificate={directory}/admin.crt",
        f"--kubelet-client-key={directory}/admin.key",
    )
    signing = (
        f"--cluster-signing-cert-file={directory}/ca.crt",
        f"--cluster-signing-key-file={directory}/ca.key",
    )
    plane = ControlPlane(
        directory=directory,
        extra_args={"kube-apiserver": args, "kube-controller-manager": signing},
        node_monitor=NodeMonitor(grace_s=node_grace_s),
    )
    plane.ports["kube-apiserver"] = 443
    with plane:
        plane.wait_for_service_account()
        cluster = RealCluster(plane, images)
        try:
            yield cluster
        finally:
            cluster.close()
            run_ip("link delete cluster")
