"""Filter failures: which constraint rejects a pod, because of what, and by how much.

Events, verdicts and log lines are all rendered from these values.

To add a constraint, first find its place:

- If it depends on the pod alone, it goes into ``engine/pods/pod_info.py``.
- If it depends on the node, regardless of its pods, it is a ``NodeFilter`` in ``NODE_FILTERS`` of
  ``engine/scheduling/filters.py``.
- If it depends on exclusive use on one node, it goes into ``RESOURCE_GETTERS`` in
  ``engine/pods/exclusive_resources.py``.
- If it depends on other pods, it goes into ``engine/scheduling/topology.py``,
  ``engine/binpacking/topology.py``, ``engine/binpacking/topology_filter.py`` and
  ``engine/kube_scheduler/filter.py``.

1. Add a ``Constraint`` with kube-scheduler's message to ``engine/reasons.py``. List it in
   ``UNRESOLVABLE`` if neither capacity nor other pods would help.
2. Decode new pod fields in ``model/core/pod_spec.py``, and fill ``PodInfo`` in ``build_base_info``.
   Container fields go into ``with_size``, and a ``NodeFilter`` cannot read them. Equivalence
   classes distinguish every field outside ``_IGNORED_FIELDS``.
3. Add new node data to ``StateNode``, filled in ``engine/snapshot/state_node.py``.
   ``check_node_claim`` filters new machines.
4. Add conformance cases to ``tests/conformance/kube_scheduler/``. Random states draw from them; new
   kinds of container, volume or affinity also go into ``tests/support/engine/random_states.py``.
5. If unmoor is stricter, add a known difference, or an item to the list of differences in
   ``docs/contribute/engine.md``.

``tests/engine/test_constraint_coverage.py`` fails until cases and random states cover the
constraint.
"""

from enum import StrEnum
from itertools import groupby
from typing import Self

import msgspec

from unmoor.model.formatting import join_limited


class Constraint(StrEnum):
    """The constraints that can reject a pod. Their values appear in messages.

    ``scheduler_message`` is kube-scheduler's message for a node that fails the constraint. It is ""
    if the constraint does not apply to nodes, or if the message depends on the resource.
    """

    scheduler_message: str

    def __new__(cls, value: str, scheduler_message: str = "") -> Self:
        member = str.__new__(cls, value)
        member._value_ = value
        member.scheduler_message = scheduler_message
        return member

    UNSCHEDULABLE = "unschedulable", "node(s) were unschedulable"
    TAINT = "taint", "node(s) had untolerated taint(s)"
    NODE_SELECTOR = "node selector", "node(s) didn't match Pod's node affinity/selector"
    NODE_AFFINITY = "node affinity", "node(s) didn't match Pod's node affinity/selector"
    RESOURCES = "resources"
    HOST_PORT = "host port", "node(s) didn't have free ports for the requested pod ports"
    VOLUME = "volume", "node(s) didn't match PersistentVolume's node affinity"
    """A PVC, StorageClass or volume is missing, unbound, in use, or in another topology domain."""
    VOLUME_LIMIT = "volume limit", "node(s) exceed max volume count"
    DISK = "disk", "node(s) had no available disk"
    """Another pod on the node uses the same inline disk."""
    DEVICE = "device"
    """The pod has a resource claim of a kind that is not simulated."""
    SPREAD = "topology spread", "node(s) didn't match pod topology spread constraints"
    POD_AFFINITY = "pod affinity", "node(s) didn't match pod affinity rules"
    POD_ANTI_AFFINITY = "pod anti-affinity", "node(s) didn't match pod anti-affinity rules"
    REQUIREMENTS = "requirements"
    """The pod's requirements are incompatible with the NodePool's."""
    INSTANCE_TYPE = "instance type"
    """No instance type is compatible, large enough and available."""
    LIMITS = "limits"
    NODE_POOL = "provisioner"
    """The NodePool is unusable, or there is none."""
    ON_HOLD = "provisioner on hold"
    """The NodePool could host the pod, but launches nothing for now."""
    GATE = "scheduling gate"
    INVALID = "invalid"
    """The pod spec is invalid; the failure names the field and value."""


UNRESOLVABLE = frozenset(
    (
        Constraint.UNSCHEDULABLE,
        Constraint.TAINT,
        Constraint.NODE_SELECTOR,
        Constraint.NODE_AFFINITY,
        Constraint.REQUIREMENTS,
        Constraint.NODE_POOL,
    )
)
"""Constraints that neither more capacity nor moving other pods would satisfy."""
_TEMPLATES = {
    Constraint.RESOURCES: "insufficient{subject} ({message})",
    Constraint.UNSCHEDULABLE: "unschedulable ({message})",
    Constraint.TAINT: "{message}",
    Constraint.INSTANCE_TYPE: "{message}",
    Constraint.LIMITS: "for{subject}, {message}",
    Constraint.NODE_POOL: "{message}",
    Constraint.ON_HOLD: "pool{subject} is on hold, because {message}",
}


class FilterFailure(msgspec.Struct, frozen=True):
    """One reason why a pod does not fit.

    ``subject`` is the taint, label, resource, port, claim or topology key. ``shortfall`` is in the
    resource's unit, in pods for topology spread, and otherwise 0. ``destination`` is the node,
    NodeClaim or NodePool, or "" if the pod itself is the cause. ``summary`` is the message without
    its list of requirements, if it has one.
    """

    constraint: Constraint
    subject: str
    message: str
    shortfall: int = 0
    destination: str = ""
    summary: str = ""

    def __str__(self) -> str:
        """Format without a colon, since the text usually follows one."""
        subject = f" {join_limited((self.subject,))}" if self.subject else ""
        template = _TEMPLATES.get(self.constraint, "{name}{subject} ({message})")
        return template.format(name=self.constraint, subject=subject, message=self.message)


INSUFFICIENT_CAPACITY = "stock"
"""The ``subject`` of a failure when the cloud has no capacity for a valid NodePool."""


type FilterFailures = tuple[FilterFailure, ...]
"""The reasons why one node, NodeClaim or NodePool rejects a pod."""


def rank_failures(failures: FilterFailures) -> tuple[int, int]:
    """Return a sort key that puts first the destination that comes closest to fitting the pod.

    A NodePool that is only on hold sorts first.
    """
    others = [f.constraint for f in failures if f.constraint is not Constraint.ON_HOLD]
    return (sum(constraint in UNRESOLVABLE for constraint in others), len(others))


def rank_node_pool_failures(failures: FilterFailures) -> tuple[bool, tuple[int, int]]:
    """Rank first a NodePool that fails only on taints, since a toleration fixes that."""
    has_other_failures = any(failure.constraint is not Constraint.TAINT for failure in failures)
    return (has_other_failures, rank_failures(failures))


def rank_limit_failures(failures: FilterFailures) -> tuple[int, int]:
    """Rank how far an instance type exceeds the remaining limits."""
    return (len(failures), sum(failure.shortfall for failure in failures))


def with_destination(destination: str, failures: FilterFailures) -> FilterFailures:
    return tuple(msgspec.structs.replace(failure, destination=destination) for failure in failures)


def group_by_destination(failures: FilterFailures) -> list[FilterFailures]:
    return [tuple(group) for _, group in groupby(failures, key=lambda f: f.destination)]
