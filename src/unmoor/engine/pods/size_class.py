"""Size classes that rank how hard a pod is to place.

Each class is twice as large as the previous, by cpu or memory, whichever takes more of a NodeClaim.
Within a class, pods with node constraints rank higher. All small pods rank equally, since they fit
almost anywhere.
"""

from unmoor.model import resources
from unmoor.model.core.pod import Pod
from unmoor.model.resources import Resources

BYTES_PER_MILLICORE = 4 * 1024 * 1024
"""4 GiB count as one core, the ratio of most instance types."""
MAX_SMALL_MILLICORES = 511


def size_class(pod: Pod, requests: Resources) -> int:
    """Return 0 for a small pod, otherwise 2 per doubling, plus 1 if it is constrained."""
    memory = requests.get(resources.MEMORY, 0) // BYTES_PER_MILLICORE
    size = max(requests.get(resources.CPU, 0), memory)
    return 2 * size.bit_length() + _is_constrained(pod) if size > MAX_SMALL_MILLICORES else 0


def _is_constrained(pod: Pod) -> bool:
    """Check for a node selector, node affinity or a PVC, whose volume is usually zonal."""
    affinity = pod.spec.affinity
    has_node_affinity = affinity is not None and affinity.node_affinity is not None
    has_claim = any(volume.persistent_volume_claim is not None for volume in pod.spec.volumes)
    return bool(pod.spec.node_selector) or has_node_affinity or has_claim
