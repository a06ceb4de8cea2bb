"""A pod's requests as kube-scheduler's LeastAllocated score counts them."""

from collections.abc import Iterable

import msgspec

from unmoor.engine.pods.requests import pod_requests
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container, ResourceRequirements
from unmoor.model.resources import CPU, MEMORY

SCORED_RESOURCES: tuple[str, ...] = (CPU, MEMORY)
DEFAULT_REQUESTS: dict[str, str] = {CPU: "100m", MEMORY: "200Mi"}
"""Substituted for a container's missing requests, in LeastAllocated only."""


def incoming_pod_requests(pod: Pod) -> dict[str, int]:
    """Return an incoming pod's requests for LeastAllocated. Raises QuantityError.

    As in kube-scheduler, pod-level resources are ignored.
    """
    spec = msgspec.structs.replace(pod.spec, resources=None)
    return _requests_with_defaults(msgspec.structs.replace(pod, spec=spec), SCORED_RESOURCES)


def bound_pod_requests(pod: Pod) -> dict[str, int]:
    """Return a bound pod's requests for LeastAllocated. Raises QuantityError.

    With pod-level resources, defaults apply only to resources that the pod does not request at all.
    """
    pod_level = pod.spec.resources
    if pod_level is None or not (pod_level.requests or pod_level.limits):
        return _requests_with_defaults(pod, SCORED_RESOURCES)
    requests = pod_requests(pod)
    return _requests_with_defaults(
        pod, [name for name in SCORED_RESOURCES if not requests.get(name)]
    )


def _requests_with_defaults(pod: Pod, defaulted: Iterable[str]) -> dict[str, int]:
    spec = msgspec.structs.replace(
        pod.spec,
        containers=tuple(_apply_defaults(c, defaulted) for c in pod.spec.containers),
        init_containers=tuple(_apply_defaults(c, defaulted) for c in pod.spec.init_containers),
    )
    return pod_requests(msgspec.structs.replace(pod, spec=spec))


def _apply_defaults(container: Container, defaulted: Iterable[str]) -> Container:
    declared = container.resources
    added = {
        name: DEFAULT_REQUESTS[name]
        for name in defaulted
        if name not in declared.requests and name not in declared.limits
    }
    if not added:
        return container
    merged = ResourceRequirements(requests={**declared.requests, **added}, limits=declared.limits)
    return msgspec.structs.replace(container, resources=merged)
