"""Puts the nodes of leaders last in a rollout, so that each database switches over only once.

An operator promotes any standby whose node is not cordoned. If that node is due too, the database
has to switch over again.
"""

from collections.abc import Container, Iterator
from functools import cached_property

from unmoor.drain.pdbs import leaders
from unmoor.drain.pdbs.leaders import LeaderPod
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DISRUPTIONS, PDBS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import other_commands
from unmoor.policy.replacement.domain_order import BRIEF_S, DomainOrder
from unmoor.policy.types import Candidate, CandidateScan
from unmoor.steps.verdict import Ends, Hold, Reason


class LeaderOrder:
    """The leaders on the nodes that one method is about to replace."""

    def __init__(self, ctx: DisruptionContext, scan: CandidateScan, domains: DomainOrder) -> None:
        self._ctx, self._scan, self._method, self._domains = ctx, scan, scan.method, domains
        pdbs = ctx.view.all(PDBS).values() if scan.candidates else ()
        self._namespaces = {pdb.namespace for pdb in pdbs if pdb.status.disruptions_allowed <= 0}
        self._leaders: dict[str, list[LeaderPod]] = {}

    def has_leader(self, candidate: Candidate) -> bool:
        return bool(self._list_leaders(candidate.node.name))

    def get_rank(self, node_name: str) -> tuple[bool, float]:
        """Return whether the node has leaders, and how many would be expected to move twice."""
        repeats = (
            1 / len(leader.standbys)
            for leader, _, node in self._list_standbys(node_name)
            if node.name in self._due
        )
        return bool(self._list_leaders(node_name)), sum(repeats)

    def check(self, candidate: Candidate, stuck: Container[str]) -> Hold | None:
        """Return a hold while a standby's node is being replaced, or is about to be.

        ``stuck`` has the UIDs of the due nodes that cannot go now. Only a node of a lower rank is
        waited for, so no two nodes wait for each other.
        """
        view, name = self._ctx.view, candidate.node.name
        for leader, standby, node in self._list_standbys(name):
            cause = (
                f"{leader.describe()} switches over only after standby {standby.name} has left "
                f"node {node.name}"
            )
            command = view.disruption(node.disruption)
            if command and command.is_running and not command.stall:
                return other_commands.build_hold(command, cause)
            is_ahead = node.uid not in stuck and self._goes_first(node.name, name)
            if is_ahead and self._is_rolling():
                return Hold(
                    Reason.ROLLOUT_WAITING,
                    cause,
                    "wait",
                    Ends.SOON,
                    omits_remedy=True,
                    has_event=False,
                )
        return None

    @cached_property
    def _due(self) -> set[str]:
        """The names of the nodes that are candidates, or only briefly blocked."""
        return {
            result.verdict.subject.name
            for result in self._scan.results
            if result.candidate or all(verdict.ends_soon for verdict in result.verdicts)
        }

    def _list_leaders(self, node_name: str) -> list[LeaderPod]:
        if not self._namespaces:
            return []
        if node_name not in self._leaders:
            counted = self._ctx.candidate_cache.get_counted_pods(node_name)
            pods = (pod for pod in counted if pod.namespace in self._namespaces)
            self._leaders[node_name] = leaders.list_leaders(self._ctx.view, pods, self._method)
        return self._leaders[node_name]

    def _list_standbys(self, node_name: str) -> Iterator[tuple[LeaderPod, Pod, Node]]:
        """Yield the standbys that the node's leaders have on other nodes."""
        for leader in self._list_leaders(node_name):
            for pod in leader.standbys:
                if pod.node_name != node_name and (node := self._ctx.view.node(pod.node_name)):
                    yield leader, pod, node

    def _goes_first(self, other_name: str, node_name: str) -> bool:
        """The order of topology domains takes precedence, since a user has asked for it."""
        other = self._ctx.candidate_cache.candidates.get(other_name)
        if other is None or other_name not in self._due or self._domains.is_elsewhere(other):
            return False
        return self.get_rank(other_name) < self.get_rank(node_name)

    def _is_rolling(self) -> bool:
        """A hold that was expected to end soon may last, so the wait ends if nothing else moves."""
        return any(
            command.ended_at is None or self._ctx.moment.is_recent(command.ended_at, BRIEF_S)
            for command in self._ctx.view.all(DISRUPTIONS).values()
            if command.spec.method == self._method and not command.is_observed
        )
