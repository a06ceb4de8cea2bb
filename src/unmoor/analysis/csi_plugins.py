"""Finds the pods that are the node plugins of CSI drivers.

No API object links a driver to its pod. A plugin usually keeps its socket in a directory that is
named after the driver. Any other is recognized by how it registers with the kubelet, and is matched
to a driver by the words in their names, or else by elimination.
"""

import re
from collections.abc import Collection, Sequence
from math import inf

from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import CDI_DIRECTORY, PLUGIN_REGISTRY

_COMMON_WORDS = frozenset(
    {"com", "csi", "dev", "driver", "io", "k8s", "node", "org", "plugin", "sigs", "storage"}
)


def find_plugins(pods: Sequence[Pod], drivers: Collection[str]) -> dict[str, list[Pod]]:
    """Return the pods that may be each driver's plugin, given the pods and drivers of one node."""
    found: dict[str, list[Pod]] = {driver: [] for driver in sorted(drivers)}
    best_scores = dict.fromkeys(found, 0.0)
    unmatched = []
    for pod in pods:
        scores = {driver: _score(pod, driver) for driver in found}
        if not (best := max(scores.values(), default=0)):
            unmatched += [pod] if _registers(pod) else []
            continue
        for driver in (d for d in found if scores[d] == best >= best_scores[d]):
            found[driver] = [*found[driver], pod] if best == best_scores[driver] else [pod]
            best_scores[driver] = best
    return {driver: plugins or unmatched for driver, plugins in found.items()}


def _list_host_paths(pod: Pod) -> list[str]:
    return [volume.host_path.path.rstrip("/") for volume in pod.spec.volumes if volume.host_path]


def _registers(pod: Pod) -> bool:
    """Check that the pod registers with the kubelet, and is not the plugin of a DRA driver."""
    paths = _list_host_paths(pod)
    has_registrar = any("registrar" in container.name for container in pod.spec.containers)
    has_registry = any(path.endswith(PLUGIN_REGISTRY) for path in paths)
    return (has_registrar or has_registry) and not any(p.endswith(CDI_DIRECTORY) for p in paths)


def _score(pod: Pod, driver: str) -> float:
    """Return how well the pod matches the driver, where 0 is not at all."""
    directories = [v.host_path.csi_driver for v in pod.spec.volumes if v.host_path]
    if driver in directories:
        return inf
    if not _registers(pod):
        return 0
    if any(driver in path.split("/") for path in _list_host_paths(pod)):
        return inf
    return len(_split(driver) & _split(" ".join((pod.namespace, pod.name, *directories))))


def _split(text: str) -> set[str]:
    return set(re.findall(r"[a-z0-9]+", text.lower())) - _COMMON_WORDS
