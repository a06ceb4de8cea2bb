"""User data for Amazon Linux 2023: MIME with a NodeConfig for nodeadm."""

import json

from unmoor.cloud.aws.user_data import kubelet_flags, mime
from unmoor.cloud.aws.user_data.config import JoinConfig, as_strings, drop_unset


def render(config: JoinConfig, user_data: str) -> str:
    """Put the generated NodeConfig last: nodeadm merges them in order, and the last wins."""
    config.require("name", "endpoint", "ca_bundle", "service_cidr")
    cluster = config.cluster
    labels = kubelet_flags.format_labels(config.labels)
    spec = {
        "cluster": {
            "name": cluster.name,
            "apiServerEndpoint": cluster.endpoint,
            "certificateAuthority": cluster.ca_bundle,
            "cidr": cluster.service_cidr,
        },
        "kubelet": drop_unset(
            {"config": _kubelet_config(config), "flags": labels and [f"--node-labels={labels}"]}
        ),
        "instance": {"localStorage": {"strategy": "RAID0"}} if config.uses_raid0 else None,
    }
    document = {"apiVersion": "node.eks.aws/v1alpha1", "kind": "NodeConfig"}
    # JSON is YAML with every string quoted. PyYAML leaves y and 1e3 bare, which Go reads as a
    # boolean and a number.
    node_config = json.dumps({**document, "spec": drop_unset(spec)}, ensure_ascii=False)
    parts = mime.split(user_data, allow_node_config=True)
    return mime.join([*parts, mime.make_part(mime.NODE_CONFIG, f"{node_config}\n")])


def _kubelet_config(config: JoinConfig) -> dict[str, object]:
    kubelet = config.kubelet
    return dict(sorted(config.kubelet_extras.items())) | drop_unset(
        {
            "clusterDNS": list(kubelet.cluster_dns),
            "maxPods": kubelet.max_pods,
            "podsPerCore": kubelet.pods_per_core,
            "systemReserved": as_strings(kubelet.system_reserved),
            "kubeReserved": as_strings(kubelet.kube_reserved),
            "evictionHard": as_strings(kubelet.eviction_hard),
            "evictionSoft": as_strings(kubelet.eviction_soft),
            "evictionSoftGracePeriod": as_strings(kubelet.eviction_soft_grace_period),
            "evictionMaxPodGracePeriod": kubelet.eviction_max_pod_grace_period,
            "imageGCHighThresholdPercent": kubelet.image_gc_high_threshold_percent,
            "imageGCLowThresholdPercent": kubelet.image_gc_low_threshold_percent,
            "cpuCFSQuota": kubelet.cpu_cfs_quota,
            "registerWithTaints": [
                drop_unset({"key": taint.key, "value": taint.value, "effect": taint.effect})
                for taint in config.taints
            ],
        }
    )
