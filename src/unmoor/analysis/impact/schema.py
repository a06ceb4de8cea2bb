"""The result of ``unmoor impact``, which is also its JSON output."""

from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

import msgspec


class Harm(StrEnum):
    """What a drain does to a workload, worst first."""

    DOWN = "down"
    """It has no ready pod, or loses its majority."""
    BLOCKED = "blocked"
    """The drain cannot finish."""
    LOST = "lost"
    """A Job fails, or nothing creates the pod again."""
    LOCAL_DATA = "local-data"
    """The data of a local volume is lost if the node is deleted."""
    PENDING = "pending"
    """A pod has nowhere to go until its node returns."""
    RESTARTED = "restarted"
    """A pod of a Job starts its work again."""
    DEGRADED = "degraded"
    """It has fewer ready pods than during its own rolling update."""
    EMPTY_DIR = "empty-dir"
    """The data of an emptyDir volume is lost."""

    @property
    def rank(self) -> int:
        return _RANKS[self]

    @property
    def is_minor(self) -> bool:
        return self in {Harm.DEGRADED, Harm.EMPTY_DIR}


_RANKS = {harm: rank for rank, harm in enumerate(Harm)}


class _Part(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class WorkloadProblem(_Part, frozen=True, kw_only=True):
    """One harm, with the nodes whose drains cause it. ``cause`` describes the worst of them."""

    harm: Harm
    nodes: tuple[str, ...]
    cause: str
    remedy: str = ""


class Outcome(_Part, frozen=True, kw_only=True):
    """What all drains together do to a workload. The worst problem comes first."""

    fewest_ready: int
    problems: tuple[WorkloadProblem, ...] = ()

    def has(self, harm: Harm) -> bool:
        return any(problem.harm is harm for problem in self.problems)


class WorkloadImpact(_Part, frozen=True, kw_only=True):
    """A workload, Job or bare pod that has pods on the nodes. ``ready`` counts its pods now."""

    kind: str
    namespace: str
    name: str
    ready: int
    without_unmoor: Outcome
    with_unmoor: Outcome


class NodeDrainTime(_Part, frozen=True, kw_only=True):
    """How long a node's drain takes. ``seconds`` is None if it is ``blocked_by`` workloads."""

    seconds: int | None
    blocked_by: tuple[str, ...] = ()


class NodeImpact(_Part, frozen=True, kw_only=True):
    """A node's drain takes at least ``longest_grace_seconds`` if its pods use all of that."""

    name: str
    pods: int
    longest_grace_seconds: int
    without_unmoor: NodeDrainTime
    with_unmoor: NodeDrainTime


class Totals(_Part, frozen=True, kw_only=True):
    """The answer for one of the two cases. ``seconds`` leaves out the nodes that are blocked."""

    down: int
    blocking: int
    seconds: int
    blocked_nodes: tuple[str, ...]
    nodes_over_limit: tuple[str, ...]


class Impact(_Part, frozen=True, kw_only=True):
    """The prediction, with the worst workloads first and the nodes in the order of their drains."""

    without_unmoor: Totals
    with_unmoor: Totals
    limit_seconds: float | None
    workloads: tuple[WorkloadImpact, ...]
    nodes: tuple[NodeImpact, ...]

    def list_outcomes(self, *, has_unmoor: bool) -> Iterator[Outcome]:
        return (w.with_unmoor if has_unmoor else w.without_unmoor for w in self.workloads)


class Scope(NamedTuple):
    """The drains to predict. ``namespaces`` limits the workloads that are reported."""

    nodes: tuple[str, ...]
    namespaces: frozenset[str] = frozenset()
    limit_s: float | None = None
    stop_s: float | None = None
    """How long pods need to stop, if the user knows that."""
    adds_nodes: bool = False
    """Outside pools too, a node is added for the pods that have no room."""
    nodes_return: bool = True
    """Each node takes pods again before the next one is drained."""
    is_manual: bool = False
    """``unmoor drain`` runs the drains, so no opt-out of the webhook applies."""
