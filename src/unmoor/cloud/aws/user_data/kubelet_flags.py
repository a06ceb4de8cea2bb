"""The kubelet's settings as command-line flags.

The bootstrap tools paste these flags into a service definition, which splits them again at white
space and interprets quotes and escapes; the kubelet then splits each at commas. No quoting
survives all of that, so a value with such a character is refused. Valid labels, taints and
quantities have none.
"""

import re
from collections.abc import Mapping

from unmoor.cloud.aws.user_data.config import JoinConfig, UserDataError, as_strings, drop_unset
from unmoor.model.core.taint import Taint

_PLAIN_TEXT = re.compile(r"[\w./+-]*%?")
_KUBELET = "kubeletConfiguration"


def format_all(config: JoinConfig) -> str:
    """Return the flags for the labels, the taints and the kubelet's settings except DNS."""
    kubelet = config.kubelet
    cfs_quota = kubelet.cpu_cfs_quota
    flags = {
        "node-labels": format_labels(config.labels),
        "register-with-taints": ",".join(map(_format_taint, config.taints)),
        "system-reserved": _format_map(f"{_KUBELET}.systemReserved", kubelet.system_reserved),
        "kube-reserved": _format_map(f"{_KUBELET}.kubeReserved", kubelet.kube_reserved),
        "eviction-hard": _format_map(f"{_KUBELET}.evictionHard", kubelet.eviction_hard, "<"),
        "eviction-soft": _format_map(f"{_KUBELET}.evictionSoft", kubelet.eviction_soft, "<"),
        "eviction-soft-grace-period": _format_map(
            f"{_KUBELET}.evictionSoftGracePeriod", kubelet.eviction_soft_grace_period
        ),
        "eviction-max-pod-grace-period": kubelet.eviction_max_pod_grace_period,
        "image-gc-high-threshold": kubelet.image_gc_high_threshold_percent,
        "image-gc-low-threshold": kubelet.image_gc_low_threshold_percent,
        "cpu-cfs-quota": None if cfs_quota is None else str(cfs_quota).lower(),
        "pods-per-core": kubelet.pods_per_core,
        "max-pods": kubelet.max_pods,
    }
    return " ".join(f"--{name}={value}" for name, value in drop_unset(flags).items())


def format_labels(labels: Mapping[str, str]) -> str:
    return _format_map("labels", labels)


def format_dns(config: JoinConfig) -> str:
    addresses = config.kubelet.cluster_dns
    for address in addresses:
        _check_plain(f"{_KUBELET}.clusterDNS", *address.split(":"))
    return ",".join(addresses)


def _format_taint(taint: Taint) -> str:
    _check_plain("taints", taint.key, taint.value, taint.effect)
    return str(taint)


def _format_map(field: str, values: Mapping[str, object], separator: str = "=") -> str:
    pairs = as_strings(values).items()
    for pair in pairs:
        _check_plain(field, *pair)
    return ",".join(separator.join(pair) for pair in pairs)


def _check_plain(field: str, *texts: str) -> None:
    for text in texts:
        if not _PLAIN_TEXT.fullmatch(text):
            raise UserDataError(
                f"{text!r} in the Provisioner's spec.{field} cannot be passed to the kubelet; "
                "use only letters, digits, '-', '_' and '.'"
            )
