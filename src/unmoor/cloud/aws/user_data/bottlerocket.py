"""User data for Bottlerocket: one TOML document."""

import tomllib
from typing import Any

import tomli_w

from unmoor.cloud.aws.user_data.config import JoinConfig, UserDataError, as_strings, drop_unset
from unmoor.model.karpenter.user_data import TOML_REMEDY, describe_toml_error

_BOUND_DIRECTORIES = ("/var/lib/containerd", "/var/lib/kubelet", "/var/log/pods")
_RAID0_COMMAND = {
    "commands": [
        ["apiclient", "ephemeral-storage", "init"],
        ["apiclient", "ephemeral-storage", "bind", "--dirs", *_BOUND_DIRECTORIES],
    ],
    "essential": True,
    "mode": "always",
}


def render(config: JoinConfig, user_data: str) -> str:
    """Keep the user's settings, except those that the scheduler relies on."""
    config.require("name", "endpoint", "ca_bundle")
    try:
        return tomli_w.dumps(_merge(tomllib.loads(user_data), config))
    except (ValueError, RecursionError) as error:
        raise UserDataError(f"{describe_toml_error(error)}; {TOML_REMEDY}") from None


def _merge(document: dict[str, Any], config: JoinConfig) -> dict[str, Any]:
    kubernetes = _ensure_table(document, "settings", "kubernetes")
    # A taint that is not in the NodePool would repel the pods that the node is launched for.
    kubernetes.pop("node-taints", None)
    kubernetes.update(_kubernetes_settings(config))
    _ensure_table(document, "settings", "kubernetes", "node-labels").update(config.labels)
    if config.uses_raid0:
        commands = _ensure_table(document, "settings", "bootstrap-commands")
        commands["000-instance-store"] = _RAID0_COMMAND  # Commands run in the order of their names.
    return document


def _ensure_table(document: dict[str, Any], *path: str) -> dict[str, Any]:
    table = document
    for depth, key in enumerate(path, start=1):
        table = table.setdefault(key, {})
        if not isinstance(table, dict):
            name = ".".join(path[:depth])
            raise UserDataError(f"spec.userData: {name} is not a TOML table; write it as [{name}]")
    return table


def _kubernetes_settings(config: JoinConfig) -> dict[str, object]:
    """Return ``settings.kubernetes``. It omits podsPerCore, which Bottlerocket does not support."""
    kubelet = config.kubelet
    taints: dict[str, list[str]] = {}
    for taint in config.taints:
        taints.setdefault(taint.key, []).append(f"{taint.value}:{taint.effect}")
    gc_high = kubelet.image_gc_high_threshold_percent
    gc_low = kubelet.image_gc_low_threshold_percent
    return drop_unset(
        {
            "cluster-name": config.cluster.name,
            "api-server": config.cluster.endpoint,
            "cluster-certificate": config.cluster.ca_bundle,
            "cluster-dns-ip": next(iter(kubelet.cluster_dns), None),
            "max-pods": kubelet.max_pods,
            "node-taints": taints,
            "system-reserved": as_strings(kubelet.system_reserved),
            "kube-reserved": as_strings(kubelet.kube_reserved),
            "eviction-hard": as_strings(kubelet.eviction_hard),
            "eviction-soft": as_strings(kubelet.eviction_soft),
            "eviction-soft-grace-period": as_strings(kubelet.eviction_soft_grace_period),
            "eviction-max-pod-grace-period": kubelet.eviction_max_pod_grace_period,
            "image-gc-high-threshold-percent": None if gc_high is None else str(gc_high),
            "image-gc-low-threshold-percent": None if gc_low is None else str(gc_low),
            "cpu-cfs-quota-enforced": kubelet.cpu_cfs_quota,
        }
    )
