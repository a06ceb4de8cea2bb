"""Reads user data as a node of each image family would. Shares no code with the renderer."""

import email
import re
import shlex
import tomllib
from dataclasses import dataclass, field

import yaml

from unmoor.model.core.taint import Taint


@dataclass
class Bootstrap:
    """``kubelet`` has the other settings, under the names of a KubeletConfiguration file."""

    cluster_name: str
    endpoint: str = ""
    ca_bundle: str = ""
    labels: dict[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    max_pods: int | None = None
    kubelet: dict = field(default_factory=dict)
    raid0: bool = False


def parse(user_data: str) -> Bootstrap:
    """Raise ValueError if a node with this user data would not join."""
    if "<powershell>" in user_data:
        return _read_powershell(user_data)
    if user_data.startswith("#!"):
        return _read_scripts([user_data])
    if not user_data.startswith(("MIME-Version:", "Content-Type:")):
        return _read_toml(user_data)
    parts = read_parts(user_data)
    if node_configs := [body for kind, body in parts if kind == "application/node.eks.aws"]:
        return _read_node_configs(node_configs)
    return _read_scripts([body for kind, body in parts if kind == "text/x-shellscript"])


def read_parts(user_data: str) -> list[tuple[str, str]]:
    """Return the content type and decoded body of each top-level MIME part."""
    message = email.message_from_bytes(user_data.encode())
    if message.defects or not message.is_multipart():
        raise ValueError(f"not a multipart document: {message.defects}")
    return [
        (part.get_content_type(), part.get_payload(decode=True).decode())
        for part in message.get_payload()
    ]


def _pairs(text, separator="="):
    return dict(item.split(separator) for item in text.split(","))


def _taints(text):
    matches = (re.fullmatch(r"([^=:]+)(?:=([^=:]*))?:(\w+)", item) for item in text.split(","))
    return [{"key": match[1], "value": match[2] or "", "effect": match[3]} for match in matches]


KUBELET_FLAGS = {
    "--register-with-taints": ("registerWithTaints", _taints),
    "--max-pods": ("maxPods", int),
    "--pods-per-core": ("podsPerCore", int),
    "--system-reserved": ("systemReserved", _pairs),
    "--kube-reserved": ("kubeReserved", _pairs),
    "--eviction-hard": ("evictionHard", lambda text: _pairs(text, "<")),
    "--eviction-soft": ("evictionSoft", lambda text: _pairs(text, "<")),
    "--eviction-soft-grace-period": ("evictionSoftGracePeriod", _pairs),
    "--eviction-max-pod-grace-period": ("evictionMaxPodGracePeriod", int),
    "--image-gc-high-threshold": ("imageGCHighThresholdPercent", int),
    "--image-gc-low-threshold": ("imageGCLowThresholdPercent", int),
    "--cpu-cfs-quota": ("cpuCFSQuota", {"true": True, "false": False}.__getitem__),
}
BOTTLEROCKET_SETTINGS = {
    "cluster-dns-ip": ("clusterDNS", lambda value: [value] if isinstance(value, str) else value),
    "max-pods": ("maxPods", int),
    "system-reserved": ("systemReserved", dict),
    "kube-reserved": ("kubeReserved", dict),
    "eviction-hard": ("evictionHard", dict),
    "eviction-soft": ("evictionSoft", dict),
    "eviction-soft-grace-period": ("evictionSoftGracePeriod", dict),
    "eviction-max-pod-grace-period": ("evictionMaxPodGracePeriod", int),
    "image-gc-high-threshold-percent": ("imageGCHighThresholdPercent", int),
    "image-gc-low-threshold-percent": ("imageGCLowThresholdPercent", int),
    "cpu-cfs-quota-enforced": ("cpuCFSQuota", bool),
}
KUBELET_LABEL = re.compile(
    r"(.+\.)?(kubelet|node)\.kubernetes\.io/.+|kubernetes\.io/(hostname|arch|os)"
    r"|topology\.kubernetes\.io/(zone|region)"
)


def _start_kubelet(node, config, flags):
    """Apply the flags, split as systemd splits them, over the configuration file."""
    config = dict(config)
    for flag in shlex.split(flags):
        name, _, value = flag.partition("=")
        if name == "--node-labels":
            node.labels.update(_pairs(value))
        elif name in KUBELET_FLAGS:
            key, read = KUBELET_FLAGS[name]
            config[key] = read(value)
        else:
            raise ValueError(f"unknown kubelet flag {name}")
    for key in node.labels:
        if re.match(r"([^/]+\.)?(kubernetes|k8s)\.io/", key) and not KUBELET_LABEL.fullmatch(key):
            raise ValueError(f"a kubelet may not set the label {key}")
    node.taints = tuple(Taint(**taint) for taint in config.pop("registerWithTaints", ()))
    node.max_pods = config.pop("maxPods", None)
    node.kubelet = config
    return node


def _overlay(base, update):
    for key, value in update.items():
        if isinstance(value, dict):
            _overlay(base.setdefault(key, {}), value)
        else:
            base[key] = [*base.get(key, ()), *value] if key == "flags" else value


def _read_node_configs(bodies):
    spec = {}
    for document in map(yaml.safe_load, bodies):
        if (document["apiVersion"], document["kind"]) != ("node.eks.aws/v1alpha1", "NodeConfig"):
            raise ValueError("not a NodeConfig")
        _overlay(spec, document["spec"])
    cluster, kubelet = spec.get("cluster", {}), spec.get("kubelet", {})
    for key in ("name", "apiServerEndpoint", "certificateAuthority", "cidr"):
        if not cluster.get(key):
            raise ValueError(f"the NodeConfig has no cluster.{key}")
    node = Bootstrap(cluster["name"], cluster["apiServerEndpoint"], cluster["certificateAuthority"])
    node.raid0 = spec.get("instance", {}).get("localStorage", {}).get("strategy") == "RAID0"
    return _start_kubelet(node, kubelet.get("config", {}), " ".join(kubelet.get("flags", ())))


def _read_scripts(scripts):
    """The call must be the last command of its script."""
    calls = [
        re.search(r"^/etc/eks/bootstrap\.sh (.*)", text, re.MULTILINE | re.DOTALL)
        for text in scripts
    ]
    if not any(calls):
        raise ValueError("no script calls /etc/eks/bootstrap.sh")
    # shlex reads a line continuation as a word that holds a newline.
    name, *args = (word for word in shlex.split(next(filter(None, calls))[1]) if word != "\n")
    options = dict(zip(args[::2], args[1::2], strict=True))
    node = Bootstrap(
        name, options.get("--apiserver-endpoint", ""), options.get("--b64-cluster-ca", "")
    )
    node.raid0 = options.get("--local-disks") == "raid0"
    dns = options.get("--dns-cluster-ip")
    config = {"clusterDNS": dns.split(",")} if dns else {}
    return _start_kubelet(node, config, options.get("--kubelet-extra-args", ""))


def _read_toml(text):
    settings = tomllib.loads(text).get("settings", {})
    kubernetes = settings.get("kubernetes", {})
    required = ("cluster-name", "api-server", "cluster-certificate")
    if not all(kubernetes.get(key) for key in required):
        raise ValueError(f"settings.kubernetes needs {required}")
    node = Bootstrap(*(kubernetes[key] for key in required), kubernetes.get("node-labels", {}))
    node.raid0 = any(
        ["apiclient", "ephemeral-storage", "init"] in entry["commands"]
        for entry in settings.get("bootstrap-commands", {}).values()
    )
    config = {
        key: read(kubernetes[name])
        for name, (key, read) in BOTTLEROCKET_SETTINGS.items()
        if name in kubernetes
    }
    config["registerWithTaints"] = [
        {"key": key, "value": entry.rpartition(":")[0], "effect": entry.rpartition(":")[2]}
        for key, entries in kubernetes.get("node-taints", {}).items()
        for entry in entries
    ]
    return _start_kubelet(node, config, "")


QUOTES = "'\u2018\u2019\u201a\u201b"
LITERAL = f"[{QUOTES}]((?:[^{QUOTES}]|[{QUOTES}]{{2}})*)[{QUOTES}]"
PARAMETER = re.compile(rf" -(\w+) ({LITERAL}|\({LITERAL}(?: \+ {LITERAL})*\))")


def _read_powershell(text):
    """Accept only verbatim strings as arguments: PowerShell would evaluate anything else."""
    call = re.search(
        r'^& "[^"\n]*\\Start-EKSBootstrap\.ps1"(.*?)</powershell>', text, re.MULTILINE | re.DOTALL
    )
    if not call or PARAMETER.sub("", call[1]).strip():
        raise ValueError("no call of Start-EKSBootstrap.ps1 with literal arguments")
    options = {
        match[1]: "".join(
            re.sub(f"[{QUOTES}]([{QUOTES}])", r"\1", piece)
            for piece in re.findall(LITERAL, match[2])
        )
        for match in PARAMETER.finditer(call[1])
    }
    node = Bootstrap(
        options["EKSClusterName"],
        options.get("APIServerEndpoint", ""),
        options.get("Base64ClusterCA", ""),
    )
    config = {"clusterDNS": [options["DNSClusterIP"]]} if "DNSClusterIP" in options else {}
    return _start_kubelet(node, config, options.get("KubeletExtraArgs", ""))
