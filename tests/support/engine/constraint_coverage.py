"""Measures which constraint kinds occur in random states, and which reject a pod.

A differential test proves nothing about a kind that the generator never produces.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import Any

import msgspec

from tests.support.engine import conformance_samples
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.reasons import Constraint
from unmoor.engine.results import SchedulingResult
from unmoor.model.core.pod import Pod

OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
STRENGTHS = ("required", "preferred")
_NARROWED = ("namespaces", "namespaceSelector", "matchLabelKeys", "mismatchLabelKeys")
_POLICIES = ("nodeAffinityPolicy", "nodeTaintsPolicy")
POD_FEATURES = frozenset(
    (
        *conformance_samples.FIELDS,
        "nodeSelector",
        "tolerations",
        "resources.requests",
        "containers.resources.requests",
        "containers.resources.limits",
        "initContainers.resources.requests",
        "initContainers.restartPolicy=Always",
        "initContainers.ports.hostPort",
        "initContainers.ports.hostIP",
        "volumes.persistentVolumeClaim",
        "volumes.ephemeral",
        "volumes.awsElasticBlockStore",
        "volumes.gcePersistentDisk",
        "volumes.rbd",
        "topologySpreadConstraints.maxSkew",
        "topologySpreadConstraints.minDomains",
        "topologySpreadConstraints.matchLabelKeys",
        "topologySpreadConstraints.whenUnsatisfiable=ScheduleAnyway",
        *(
            f"topologySpreadConstraints.{policy}={value}"
            for policy, value in product(_POLICIES, ("Honor", "Ignore"))
        ),
        *(
            f"affinity.nodeAffinity.{how}.operator={operator}"
            for how, operator in product(STRENGTHS, OPERATORS)
        ),
        *(
            f"affinity.{kind}.{how}.{field}"
            for kind, how, field in product(
                ("podAffinity", "podAntiAffinity"), STRENGTHS, _NARROWED
            )
        ),
    )
)
"""Pod spec fields, some with a value. Those of the conformance cases are added automatically."""
STATE_FEATURES = frozenset(
    (
        *("taints", "cordoned", "not initialized", "reserved", "volume limits", "bound pods"),
        *("in flight", "nominated", "limits", "weight", "daemons", "problem", "hold"),
    )
)
KINDS = frozenset((*POD_FEATURES, *STATE_FEATURES, *Constraint))
WRAPPER_FIELDS = ("nodeSelectorTerms", "preference", "podAffinityTerm", "matchExpressions")
"""API fields that differ between the required and preferred forms."""


def kinds_in(state: ClusterState, pods: Sequence[Pod], plan: SchedulingResult) -> set[str]:
    """Return the features of a state and its pods, and the constraints that failed."""
    paths = {field for pod in pods for field in _field_paths(msgspec.to_builtins(pod.spec), ())}
    failed = {
        failure.constraint.value for failures in plan.unschedulable.values() for failure in failures
    }
    return (paths & POD_FEATURES) | set(_state_features(state)) | failed


def find_rare(counts: Mapping[str, int], minimum: int) -> dict[str, int]:
    """Return the kinds that occur fewer than ``minimum`` times."""
    return {kind: counts.get(kind, 0) for kind in sorted(KINDS) if counts.get(kind, 0) < minimum}


def _field_paths(value: Any, path: tuple[str, ...]) -> Iterator[str]:
    """Yield the path of each non-empty field."""
    yield ".".join(path)
    if isinstance(value, dict):
        for field, child in value.items():
            if child:
                yield from _field_paths(
                    child, path if field in WRAPPER_FIELDS else (*path, _short(field))
                )
    elif isinstance(value, list | tuple):
        for child in value:
            yield from _field_paths(child, path)
    else:
        yield f"{'.'.join(path)}={value}"


def _short(field: str) -> str:
    return field.removesuffix("DuringSchedulingIgnoredDuringExecution")


def _state_features(state: ClusterState) -> Iterator[str]:
    counts = Counter[str]()
    for state_node in state.nodes:
        counts["taints"] += len(state_node.taints)
        counts["cordoned"] += state_node.is_cordoned
        counts["not initialized"] += not state_node.is_initialized
        counts["reserved"] += len(state_node.daemon_reserved)
        counts["volume limits"] += len(state_node.volume_limits)
        counts["bound pods"] += len(state_node.pods)
    for template in state.templates:
        counts["limits"] += len(template.remaining)
        counts["weight"] += template.weight
        counts["daemons"] += len(template.daemon_overhead)
        counts["problem"] += bool(template.problem)
        counts["hold"] += template.hold is not None
    counts["in flight"] += len(state.in_flight)
    counts["nominated"] += len(state.nominations)
    yield from (kind for kind, count in counts.items() if count)
