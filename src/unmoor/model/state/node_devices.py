"""Finds the devices that a node publishes, and the claims that hold them."""

from collections.abc import Iterator

from unmoor.model import kinds
from unmoor.model.core.devices import Device, ResourceClaim
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PodResourceClaim
from unmoor.model.state.snapshot import View


def get_devices(view: View, pool: tuple[str, str], node: str) -> dict[str, Device] | None:
    """Return the node's devices in a pool by name, or None if the pool is incomplete."""
    specs = [item.spec for item in view.slices_in_pool(pool)]
    generation = max((spec.pool.generation for spec in specs), default=0)
    current = [spec for spec in specs if spec.pool.generation == generation]
    if {spec.pool.resource_slice_count for spec in current} != {len(current)}:
        return None
    return {d.name: d for spec in current if spec.node_name == node for d in spec.devices}


def find_allocated(view: View, pod: Pod, entry: PodResourceClaim) -> ResourceClaim | None:
    generated = (s for s in pod.status.resource_claim_statuses if s.name == entry.name)
    name = entry.resource_claim_name or next((s.resource_claim_name for s in generated), "")
    if entry.extended_resources and (status := pod.status.extended_resource_claim_status):
        name = status.resource_claim_name
    claim = view.get(kinds.RESOURCE_CLAIMS, name, pod.namespace)
    return claim if claim is not None and claim.status.allocation is not None else None


def list_free(view: View, node: str, *, is_empty: bool = False) -> Iterator[tuple[str, Device]]:
    """Yield each device of the node that a new claim can get, with its driver.

    ``is_empty`` assumes that no claim holds any.
    """
    for pool in sorted({item.pool_id for item in view.slices_on(node)}):
        used = {
            result.device
            for claim in view.resource_claims_in_pool(pool)
            for result in claim.allocated
            if result.pool_id == pool and not result.admin_access
        }
        for name, device in (get_devices(view, pool, node) or {}).items():
            if device.is_whole and not device.is_tainted and (is_empty or name not in used):
                yield pool[0], device


def list_held(view: View, pod: Pod, entry: PodResourceClaim) -> Iterator[tuple[str, Device]]:
    """Yield the whole devices of a claim that a new node would have free, with their drivers.

    They count for the claim's first consumer. Those of per-node pods are in use on every node.
    """
    claim = find_allocated(view, pod, entry)
    if claim is None or not pod.node_name or pod.is_daemon_or_static:
        return
    if next((consumer.uid for consumer in claim.status.reserved_for), pod.uid) != pod.uid:
        return
    for result in claim.allocated:
        device = (get_devices(view, result.pool_id, pod.node_name) or {}).get(result.device)
        if device is not None and device.is_whole and not result.admin_access:
            yield result.driver, device


def list_claims(view: View, node: str) -> list[tuple[Pod, PodResourceClaim]]:
    """Return the claims of the node's pods that have not finished."""
    pods = (pod for pod in view.pods_on(node) if pod.spec.resource_claims and not pod.is_terminal)
    return [(pod, entry) for pod in pods for entry in pod.spec.resource_claims]


def is_consistent(view: View, node: str) -> bool:
    """Check that the node's pools are complete, and that its claims and its pods match."""
    pools = {item.pool_id for item in view.slices_on(node)}
    if any(get_devices(view, pool, node) is None for pool in pools):
        return False
    held = [find_allocated(view, pod, entry) for pod, entry in list_claims(view, node)]
    claims = (claim for pool in pools for claim in view.resource_claims_in_pool(pool))
    return all(held) and all(c in held for c in claims if c.metadata.owner_references)
