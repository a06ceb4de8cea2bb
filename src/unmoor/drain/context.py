"""The values that a drainer hands to the table, and the work that its pods share in one step."""

from collections.abc import Callable, Container, Iterator, Sequence
from datetime import datetime
from enum import Enum, auto
from functools import cached_property
from math import inf
from typing import NamedTuple

from unmoor.drain.clients.drainers import Patience
from unmoor.drain.clients.waits import Wait, Waits
from unmoor.drain.deadlines import reclaim
from unmoor.drain.facts import availability, leaving_nodes
from unmoor.drain.facts.availability import Availability
from unmoor.drain.facts.floor import Floor, get_workload_floor
from unmoor.drain.facts.successor import Successors
from unmoor.drain.surges import surge, surge_start
from unmoor.drain.workloads.workload_health import StartFailure, Workload
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.failures import FailureCause
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import EVENTUAL_METHODS, Method


class Template(Enum):
    """What a pool's rollout has shown about its template, from worst to best."""

    FAILED = auto()
    UNTESTED = auto()
    PASSED = auto()
    """A canary has passed, a pod has been ready on it for the bake time, or no node is drifted."""


class RolloutState(NamedTuple):
    """What the rollouts of a drain's pools mean for its pods.

    With ``has_unready_surges``, the drain is a canary, and the new pod of a surge may yet halt the
    rollout. For the ``cleared`` owners, a canary that has not passed does not matter. Outside
    adopted pools, no rollout says anything about a new node.
    """

    template: Template = Template.PASSED
    has_unready_surges: bool = False
    cleared: frozenset[str] = frozenset()
    is_adopted: bool = True

    def get_template(self, owner_uid: str) -> Template:
        is_cleared = self.template is Template.UNTESTED and owner_uid in self.cleared
        return Template.PASSED if is_cleared else self.template


class NodeDeadlines:
    """The deadlines of each workload's wait on a node that must go. This base class has none."""

    def get_patience_s(self) -> float:
        """Return the length of ``Patience.MAX_WAIT``."""
        return inf

    def get_start(self, _pod: Pod, /) -> datetime | None:
        """Return when the wait for the pod's workload was announced."""
        return None

    def is_hard_end_near(self, _pod: Pod, _now: datetime, /) -> bool:
        return False

    def is_about_to_expire(self, _pod: Pod, _now: datetime, /) -> bool:
        """Return whether Karpenter deletes the node so soon that its drain must be under way."""
        return False


class NodeDrain(NamedTuple):
    """The drain of a node. It has not ``started`` while it is only considered.

    ``moved`` are the owners of its pods, as they were before it. ``left_s`` is the time until its
    deadline, of which a pod's grace period may claim ``max_grace_s``. ``find_rollout`` is called
    only if a pod is held. The drain of a client has a ``client_patience`` and its ``waits``.
    """

    node: Node
    method: str
    started: datetime | None = None
    moved: Sequence[MovedOwner] = ()
    left_s: float | None = None
    find_rollout: Callable[[], RolloutState] = RolloutState
    may_surge: bool = True
    max_grace_s: float = inf
    client_patience: Patience | None = None
    waits: Waits = frozendict()
    may_return: bool = False
    """The node may take pods again after its drain, as after a reboot."""
    keeps_floors: bool = True
    repairs_unhealthy_node: bool = False
    deadlines: NodeDeadlines = NodeDeadlines()
    is_endless: bool = False
    """No patience ends, whatever the pod's annotation and the method would allow."""

    @property
    def has_client(self) -> bool:
        """Whether the webhook answers the drain, or ``unmoor drain`` runs it."""
        return self.client_patience is not None

    @property
    def patience(self) -> Patience:
        return self.client_patience or (Patience.ENDLESS if self.is_optional else Patience.MAX_WAIT)

    @property
    def is_optional(self) -> bool:
        """No saving justifies an outage, so such a drain is cancelled or stalls instead."""
        return not (self.method in EVENTUAL_METHODS or self.has_client)

    @property
    def is_manual(self) -> bool:
        return self.has_client and not self.is_external

    @property
    def is_external(self) -> bool:
        """Another client evicts the pods, and the webhook can hold them even on a deleted node."""
        return self.method == Method.EVICTION

    def must_stop_waiting(self, pod: Pod) -> bool:
        """Return whether the pod needs all the time until the deadline to stop gracefully."""
        grace_s = min(pod.grace_s, self.max_grace_s)
        return self.left_s is not None and self.left_s <= grace_s + reclaim.MARGIN_S


class MoveContext:
    """One step of a drain. It shares work between the pods."""

    def __init__(self, view: View, drain: NodeDrain, moment: Moment) -> None:
        self.view = view
        self.drain = drain
        self.moment = moment
        self.evicting: list[Pod] = []
        """The pods that the caller evicts in this step."""
        self.deleting: list[Pod] = []
        """The pods that the caller deletes in this step."""
        self.releasing: list[Pod] = []
        """The pods that the caller releases in this step."""
        self.returning: Container[str] = ()
        """The UIDs of the pods that keep returning to the node, and must be evicted together."""
        self.availabilities: dict[Workload, Availability] = {}

    def measure(self, floor: Floor) -> Availability:
        if floor.workload not in self.availabilities:
            self.availabilities[floor.workload] = availability.measure(
                self.view, floor.workload, floor.min_ready_s, self.moment
            )
        return self.availabilities[floor.workload]

    def get_wait(self, pod: Pod) -> Wait:
        """Return a client's wait for the pod's workload, which may begin now."""
        floor = get_workload_floor(self.view, pod)
        known = self.drain.waits.get(str(floor.workload)) if floor else None
        return known or Wait(self.moment.wall.replace(microsecond=0))

    def is_returning_together(self, pod: Pod) -> bool:
        """Return whether the pod keeps being scheduled back onto a node that must be removed."""
        return pod.uid in self.returning and not self.drain.is_optional

    @cached_property
    def rollout(self) -> RolloutState:
        return self.drain.find_rollout()

    @cached_property
    def successors(self) -> Successors:
        return Successors(self.view, self.moment)

    @cached_property
    def is_leaving(self) -> bool:
        """Whether the node is deleted or interrupted, which cannot be undone."""
        if self.drain.started is None or self.drain.is_external:
            return False
        return leaving_nodes.is_leaving(self.view, self.drain.node)

    @cached_property
    def sharing_volumes(self) -> dict[str, StartFailure]:
        if self.drain.repairs_unhealthy_node:
            return {}
        found = self.successors.find_sharing_volumes(self.drain.node, self.drain.method)
        return {pod.uid: failure for pod, failure in found}

    @cached_property
    def open_surges(self) -> list[Pod]:
        """The pods of the node whose surges may still fail, and so cancel its drain."""
        is_possible = self.drain.may_surge and not (self.is_leaving or self.drain.is_external)
        return surge_start.list_open(self.view, self.drain.node, self.moment) if is_possible else []

    @cached_property
    def retried_surges(self) -> list[Pod]:
        """The open surges that have failed before."""
        surging = (*self.open_surges, *self._list_surges_on_other_nodes())
        return [pod for pod in surging if surge.list_failures(self.view, pod)]

    def _list_surges_on_other_nodes(self) -> Iterator[Pod]:
        """A saving may depend on the command's other nodes too, where a surge has failed before."""
        view = self.view
        if not (self.drain.is_optional and self.drain.keeps_floors) or self.is_leaving:
            return
        if not view.failures(FailureCause.WORKLOAD_SURGE):
            return
        node = self.drain.node
        for other in view.nodes_in(node.disruption):
            if other.name != node.name and view.failures(FailureCause.SURGE, other.uid):
                yield from surge_start.list_open(view, other, self.moment)
