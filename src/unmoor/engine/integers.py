"""Computes a pod's resource requests and usage, and checks its int32 fields.

Requests are summed as kube-scheduler does: containers, sidecars, init containers, pod-level
resources and overhead. A limit substitutes for a missing request.

The API server never returns an out-of-range integer, but a file or another server may. Such a pod
is rejected individually, so that the value never reaches the arithmetic.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.engine.refusal import Constraint, FilterFailure
from unmoor.model.pod import Pod
from unmoor.model.scheduling import Affinity

MIN_INT32, MAX_INT32 = -(2**31), 2**31 - 1
MAX_SHOWN_DIGITS = 20
"""An invalid number may have thousands of digits."""


def check_int32_fields(pod: Pod, affinity: Affinity) -> Iterator[FilterFailure]:
    """Yield a failure for each out-of-range integer outside the containers."""
    for index, spread in enumerate(pod.spec.topology_spread_constraints):
        field = f"topologySpreadConstraints[{index}]"
        yield from _check_int32(f"{field}.maxSkew", spread.max_skew)
        yield from _check_int32(f"{field}.minDomains", spread.min_domains)
    node_affinity, pod_affinity, pod_anti_affinity = (
        affinity.node_affinity,
        affinity.pod_affinity,
        affinity.pod_anti_affinity,
    )
    weights = {
        "nodeAffinity": [term.weight for term in node_affinity.preferred] if node_affinity else (),
        "podAffinity": [term.weight for term in pod_affinity.preferred] if pod_affinity else (),
        "podAntiAffinity": [term.weight for term in pod_anti_affinity.preferred]
        if pod_anti_affinity
        else (),
    }
    for field, values in weights.items():
        for index, weight in enumerate(values):
            path = (
                f"affinity.{field}.preferredDuringSchedulingIgnoredDuringExecution[{index}].weight"
            )
            yield from _check_int32(path, weight)


def check_int32_ports(pod: Pod) -> Iterator[FilterFailure]:
    """Yield a failure for each out-of-range container port."""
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
        message = f"it is {_format_int(value)}: use {MIN_INT32} to {MAX_INT32}"
        yield FilterFailure(Constraint.INVALID, f"spec.{field}", message)


def _format_int(value: int) -> str:
    """Show only the magnitude of a huge number; Python limits int-to-str conversion."""
    if abs(value) < 10**MAX_SHOWN_DIGITS:
        return str(value)
    return f"{'-' if value < 0 else ''}2^{value.bit_length() - 1} or more"
