"""Computes a pod's resource requests and usage, and checks its int32 fields.

Requests are summed as kube-scheduler does: containers, sidecars, init containers, pod-level
resources and overhead. A limit substitutes for a missing request.

The API server never returns an out-of-range integer, but a file or another server may. Such a pod
is rejected individually, so that the value never reaches the arithmetic.
"""

from collections.abc import Callable, Iterator

from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model import resources
from unmoor.model.core.pod import Pod, PodSpec, PodStatus
from unmoor.model.core.pod_spec import Affinity, Container, ContainerStatus, ResourceRequirements
from unmoor.model.quantity import QuantityError
from unmoor.model.resources import Quantities, Resources

MIN_INT32, MAX_INT32 = -(2**31), 2**31 - 1
MAX_SHOWN_DIGITS = 20
"""Longer numbers are abbreviated in messages, since an invalid one may have thousands of digits."""


def check_int32_fields(pod: Pod, affinity: Affinity) -> Iterator[FilterFailure]:
    """Yield a failure for each out-of-range integer outside the containers."""
    for index, spread in enumerate(pod.spec.topology_spread_constraints):
        field = f"topologySpreadConstraints[{index}]"
        yield from _check_int32(f"{field}.maxSkew", spread.max_skew)
        yield from _check_int32(f"{field}.minDomains", spread.min_domains)
    node_affinity = affinity.node_affinity
    pod_affinity = affinity.pod_affinity
    anti = affinity.pod_anti_affinity
    weights = {
        "nodeAffinity": [term.weight for term in node_affinity.preferred] if node_affinity else (),
        "podAffinity": [term.weight for term in pod_affinity.preferred] if pod_affinity else (),
        "podAntiAffinity": [term.weight for term in anti.preferred] if anti else (),
    }
    for field, values in weights.items():
        for index, weight in enumerate(values):
            path = (
                f"affinity.{field}.preferredDuringSchedulingIgnoredDuringExecution[{index}].weight"
            )
            yield from _check_int32(path, weight)


def check_int32_ports(pod: Pod) -> Iterator[FilterFailure]:
    for field, containers in (
        ("containers", pod.spec.containers),
        ("initContainers", pod.spec.init_containers),
    ):
        for index, container in enumerate(containers):
            for number, port in enumerate(container.ports):
                path = f"{field}[{index}].ports[{number}]"
                yield from _check_int32(f"{path}.hostPort", port.host_port)
                yield from _check_int32(f"{path}.containerPort", port.container_port)


def _check_int32(field: str, value: int | None) -> Iterator[FilterFailure]:
    if value is not None and not MIN_INT32 <= value <= MAX_INT32:
        message = f"must be between {MIN_INT32} and {MAX_INT32}, got {_format_int(value)}"
        yield FilterFailure(Constraint.INVALID, f"spec.{field}", message)


def _format_int(value: int) -> str:
    """Show only the magnitude of a huge number; Python limits int-to-str conversion."""
    if abs(value) < 10**MAX_SHOWN_DIGITS:
        return str(value)
    return f"{'-' if value < 0 else ''}2^{value.bit_length() - 1} or more"


type ContainerResourcesFunc = Callable[[Container], Resources]
"""Returns one container's resources. Raises QuantityError with resource and value."""

_POD_LEVEL = (resources.CPU, resources.MEMORY)
_HUGE_PAGES = "hugepages-"
_SIDECAR = "Always"


def pod_requests(pod: Pod) -> dict[str, int]:
    """Return max(init containers, sum of containers) + overhead, its devices and one pod slot.

    A sidecar runs alongside everything that starts after it. Pod-level resources (cpu, memory, huge
    pages) replace the containers' requests. Raises QuantityError for an unparsable or negative
    quantity.
    """
    spec = pod.spec
    has_extras = spec.init_containers or spec.overhead or spec.resource_claims
    if not has_extras and spec.resources is None:  # The common case.
        return resources.total((*map(_container_requests, spec.containers), {resources.PODS: 1}))
    requests = _sum_containers(pod, _container_requests)
    return _with_overhead(pod, requests | _pod_level_requests(pod.spec.resources, requests))


def pod_usage(pod: Pod) -> dict[str, int]:
    """Return what a pod uses on its node. Raises QuantityError.

    During an in-place resize, this is the per-resource maximum of desired, allocated and actual
    requests. The desired requests are ignored if the resize is infeasible (KEP 1287).
    """
    if not is_resized(pod):
        return pod_requests(pod)
    status = pod.status
    statuses = {s.name: s for s in (*status.container_statuses, *status.init_container_statuses)}
    is_infeasible = pod.is_resize_infeasible

    def container_usage(container: Container) -> Resources:
        container_status = statuses.get(container.name)
        if container_status is None or container_status.resources is None:
            return _container_requests(container)
        if _matches_spec(container.resources, container_status):
            return _container_requests(container)
        granted = (container_status.resources.requests, container_status.allocated_resources)
        return _effective_requests(
            _container_requests(container), granted, is_infeasible=is_infeasible
        )

    used = _sum_containers(pod, container_usage)
    if pod.spec.resources is None:
        return _with_overhead(pod, used)
    pod_level = _pod_level_requests(pod.spec.resources, _sum_containers(pod, _container_requests))
    if status.resources is not None:
        granted = (status.resources.requests, status.allocated_resources)
        effective = _effective_requests(pod_level, granted, is_infeasible=is_infeasible)
        pod_level = {name: effective.get(name, 0) for name in pod_level}
    return _with_overhead(pod, used | pod_level)


def pod_limits(pod: Pod) -> dict[str, int]:
    """Return the pod's limits for the resources that have one. Raises QuantityError."""
    return _sum_containers(pod, _container_limits, for_init=_container_limits)


def is_resized(pod: Pod) -> bool:
    """Check whether the allocated or actual requests differ from the spec."""
    status, pod_level = pod.status, pod.spec.resources
    containers = None
    for entry in status.container_statuses + status.init_container_statuses:
        if entry.resources is not None:
            containers = containers or {
                c.name: c for c in pod.spec.containers + pod.spec.init_containers
            }
            if entry.name in containers and not _matches_spec(
                containers[entry.name].resources, entry
            ):
                return True
    return (
        pod_level is not None
        and status.resources is not None
        and not _matches_spec(pod_level, status)
    )


def _matches_spec(desired: ResourceRequirements, status: ContainerStatus | PodStatus) -> bool:
    actual = status.resources.requests if status.resources is not None else {}
    return desired.requests == actual == status.allocated_resources


def _effective_requests(
    requests: Resources, granted: tuple[Quantities, Quantities], *, is_infeasible: bool
) -> Resources:
    amounts = [_parse_amounts(quantities) for quantities in granted]
    return (
        resources.max_resources(*amounts)
        if is_infeasible
        else resources.max_resources(requests, *amounts)
    )


def _sum_containers(
    pod: Pod, for_running: ContainerResourcesFunc, for_init: ContainerResourcesFunc | None = None
) -> dict[str, int]:
    """Combine the resources of the pod's containers as kube-scheduler does.

    ``for_running`` gives those of containers and sidecars, which can be resized; ``for_init`` gives
    those of other init containers.
    """
    for_init = for_init or _container_requests
    sidecars: dict[str, int] = {}
    highest: dict[str, int] = {}
    for container in pod.spec.init_containers:
        is_sidecar = container.restart_policy == _SIDECAR
        needed = resources.add(
            sidecars, for_running(container) if is_sidecar else for_init(container)
        )
        highest = resources.max_resources(highest, needed)
        if is_sidecar:
            sidecars = needed
    running = resources.total((sidecars, *(for_running(c) for c in pod.spec.containers)))
    return {**resources.max_resources(highest, running)}


def _with_overhead(pod: Pod, requests: Resources) -> dict[str, int]:
    """Add what the pod needs beside its containers: overhead, devices and a pod slot."""
    devices = (dict(claim.devices) for claim in pod.spec.resource_claims)
    if served := [name for claim in pod.spec.resource_claims for name in claim.extended_resources]:
        requests = {name: amount for name, amount in requests.items() if name not in served}
    return resources.add(requests, _parse_amounts(pod.spec.overhead), *devices, {resources.PODS: 1})


def _pod_level_requests(
    declared: ResourceRequirements | None, requests: resources.Resources
) -> dict[str, int]:
    """Return the pod-level requests.

    A pod-level limit stands in only if neither the pod nor a container requests the resource.
    """
    if declared is None:
        return {}
    limits = _parse_amounts(declared.limits)
    pod_level = {name: amount for name, amount in limits.items() if not requests.get(name)}
    pod_level |= _parse_amounts(declared.requests)
    return {name: amount for name, amount in pod_level.items() if _is_pod_level(name)}


def _is_pod_level(name: str) -> bool:
    return name in _POD_LEVEL or name.startswith(_HUGE_PAGES)


def _container_requests(container: Container) -> dict[str, int]:
    """Return the container's requests. As in the API server, a missing one defaults to the
    limit.
    """
    declared = container.resources
    return _parse_amounts({**declared.limits, **declared.requests})


def _container_limits(container: Container) -> dict[str, int]:
    return _parse_amounts(container.resources.limits)


def _parse_amounts(quantities: Quantities) -> dict[str, int]:
    amounts = resources.parse_resources(quantities)
    for name, amount in amounts.items():
        if amount < 0:
            raise QuantityError(quantities[name], f"resource {name}; must be 0 or more")
    return amounts


class RequestsCache:
    """Caches pod requests by the identity of the spec parts, which a workload's pods share."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        """Every resource name seen so far."""
        self._cache: dict[tuple[int, ...], tuple[PodSpec, Resources]] = {}

    @property
    def count(self) -> int:
        return len(self._cache)

    def get(self, pod: Pod) -> Resources:
        """Return ``pod_requests``, cached. Raises QuantityError."""
        spec = pod.spec
        identity = (
            id(spec.containers),
            id(spec.init_containers),
            id(spec.resources),
            id(spec.overhead),
            id(spec.resource_claims),
        )
        cached = self._cache.get(identity)
        if cached is None:
            # The entry keeps the spec alive, so the ids of its parts are not reused.
            cached = self._cache[identity] = (spec, pod_requests(pod))
            self.names |= cached[1].keys()
        return cached[1]

    def get_usage(self, pod: Pod) -> Resources:
        """Return ``pod_usage``, cached unless the pod is resized. Raises QuantityError."""
        requests = self.get(pod)
        return pod_usage(pod) if is_resized(pod) else requests
