"""Selects the commands for the rows of ``backoffs``, by what they have recorded."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import takewhile

from unmoor.model import names
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.disruption import (
    HEALTH_FAILURES,
    NOT_RECOVERED,
    Disruption,
    DisruptionPhase,
    HealthResult,
    MovedOwner,
)
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import (
    CUSTOM_OWNER_RESOURCES,
    DEPLOYMENTS,
    DISRUPTIONS,
    NODE_CLAIMS,
    NODE_POOLS,
    REPLICA_SETS,
    STATEFUL_SETS,
    AnyResource,
)
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method

Series = Iterable[Sequence[Disruption]]
"""For each subject, such as a pool or a workload, its commands with the oldest first."""


class CommandSeries:
    """Selects the series of each row from the commands that were not just observed."""

    def __init__(self, view: View) -> None:
        self._view = view
        real = (command for command in view.all(DISRUPTIONS).values() if not command.is_observed)
        self._commands = sorted(real, key=lambda command: command.sort_key)

    def _where(self, condition: Callable[[Disruption], object]) -> Series:
        return [[command for command in self._commands if condition(command)]]

    def _by(self, list_subjects: Callable[[Disruption], Iterable[Hashable]]) -> Series:
        series = defaultdict[Hashable, list[Disruption]](list)
        for command in self._commands:
            for subject in list_subjects(command):
                series[subject].append(command)
        return series.values()

    def get_slowest_start_s(self) -> float:
        return max((o.start_seconds for c in self._commands for o in c.all_moved), default=0)

    def get_longest_min_ready_s(self) -> float:
        """Return the longest ``minReadySeconds`` of any workload."""
        view = self._view
        resources: tuple[AnyResource, ...] = (DEPLOYMENTS, STATEFUL_SETS, *CUSTOM_OWNER_RESOURCES)
        objects = (obj for resource in resources for obj in view.all(resource).values())
        return max((obj.spec.min_ready_seconds for obj in objects), default=0)

    def moves(self) -> Series:
        return self._where(lambda c: c.all_moved and (c.has_drained or not c.failed_validation))

    def unrecovered(self) -> Series:
        return self._where(partial(_has_left_short, self._view))

    def moves_after_unrecovered(self) -> Series:
        """The last move of each such workload, and the last successful move of any workload."""
        [unrecovered] = self.unrecovered()
        if unrecovered:
            owners = {owner.uid for command in unrecovered for owner in command.moved}
            yield from self._by(lambda c: (o.uid for o in c.moved if o.uid in owners))
            yield from self._where(lambda c: c.moved and _has_seen_recovery(c))

    def cancelled_replacements(self) -> Series:
        """By node, while it exists."""
        return self._by(
            lambda c: (
                (node.name for node in c.spec.nodes if self._view.node(node.name))
                if c.phase is DisruptionPhase.CANCELLED and c.spec.replacements
                else ()
            )
        )

    def repairs(self) -> Series:
        return self._where(lambda c: c.spec.method == Method.REPAIR)

    def _list_rollouts(self) -> Iterator[_RolloutHistory]:
        for pool in self._view.sorted(NODE_POOLS):
            if commands := [c for c in self._commands if pool.name in c.spec.revisions]:
                yield _RolloutHistory(pool, commands)

    def rollout_milestones(self) -> Series:
        return (series for rollout in self._list_rollouts() for series in rollout.milestones())

    def rollout_unjudged(self) -> Series:
        return (rollout.unjudged() for rollout in self._list_rollouts())

    def rollout_failures(self) -> Series:
        return (series for rollout in self._list_rollouts() for series in rollout.failures())

    def with_failed_nodes(self) -> Series:
        get_claim = self._view.node_claim
        return self._where(
            lambda c: c.has_failed_health and any(get_claim(new.name) for new in c.replacements)
        )

    def drift_replacements(self) -> Series:
        get_claim = self._view.node_claim
        return self._where(
            lambda c: (
                c.spec.method == Method.DRIFT and any(get_claim(n.name) for n in c.replacements)
            )
        )

    def in_drifted_pools(self) -> Series:
        """By pool and method, while the pool has a drifted node."""
        claims = self._view.all(NODE_CLAIMS).values()
        pools = {claim.node_pool_name for claim in claims if claim.has(CLAIM_DRIFTED)}
        return self._by(lambda c: ((p, c.spec.method) for p in c.spec.node_pools if p in pools))

    def paced_drains(self) -> Series:
        """By pool with a pace, and by all that a drain's budget reason follows from."""
        pools = {
            p.name for p in self._view.sorted(NODE_POOLS) if names.PACE in p.metadata.annotations
        }
        by_kind = self._by(
            lambda c: (
                (pool, _classify_drain(c, pool))
                for pool in c.spec.node_pools
                if pool in pools and c.has_drained and c.ended_at
            )
        )
        return (
            sorted(drains, key=lambda c: c.status.drained_at or c.ended_at or c.created_at)
            for drains in by_kind
        )

    def drains_by_topology_key(self) -> Series:
        """By key and method, while any pool has a topology key."""
        pools = self._view.all(NODE_POOLS).values()
        if not any(names.ROLLOUT_TOPOLOGY_KEY in pool.metadata.annotations for pool in pools):
            return ()
        return self._by(lambda c: ((key, c.spec.method) for key in c.spec.domains if c.has_drained))

    def still_named(self) -> Series:
        """The commands that a terminating node or a replacement NodeClaim refers to."""
        view = self._view
        named = {c.replacement_for for c in view.all(NODE_CLAIMS).values() if not c.is_deleting}
        return self._where(
            lambda c: c.name in named or any(node.is_deleting for node in view.nodes_in(c.name))
        )


class _RolloutHistory:
    """The commands that have recorded a revision of one pool's template, oldest first.

    ``current`` has those of the last revision since a user resumed the rollout.
    """

    def __init__(self, pool: NodePool, commands: list[Disruption]) -> None:
        self._pool = pool.name
        self._commands = commands
        resumed = pool.metadata.annotations.get(names.RESUME_ROLLOUT)
        newest_first = reversed(self._list_last_revision(commands))
        self._current = [*takewhile(lambda c: c.name != resumed, newest_first)][::-1]

    def _list_last_revision(self, commands: list[Disruption]) -> list[Disruption]:
        revision = commands[-1].spec.revisions[self._pool]
        same = takewhile(lambda c: c.spec.revisions[self._pool] == revision, reversed(commands))
        return [*same][::-1]

    def _filter(self, commands: list[Disruption], *results: HealthResult) -> list[Disruption]:
        judged = (c for c in commands if self._pool in c.status.health)
        return [c for c in judged if c.status.health[self._pool].result in results]

    def unjudged(self) -> list[Disruption]:
        return [command for command in self._current if self._pool not in command.status.health]

    def failures(self) -> Series:
        """Those that were put down to the template, and those that were put down to a workload."""
        yield self._filter(self._current, *HEALTH_FAILURES)
        inconclusive = self._filter(self._current, HealthResult.INCONCLUSIVE)
        yield [c for c in inconclusive if c.status.health[self._pool].is_tolerated]

    def milestones(self) -> Series:
        """The last command of each series is one on which the stage depends."""
        commands = self._commands
        current = self._current
        yield commands
        yield commands[: len(commands) - len(current)]  # It separates the current ones from these.
        # Without a healthy command, a later one may yet test a canary that has stayed empty.
        inconclusive = self._filter(current, HealthResult.INCONCLUSIVE)
        untested = [
            c for c in inconclusive if c.replacements and c.status.health[self._pool].is_untested
        ]
        yield self._filter(current, HealthResult.HEALTHY) or untested
        if failed := self._filter(commands, *HEALTH_FAILURES):
            until_failure = commands[: commands.index(failed[-1]) + 1]
            after_failure = commands[len(until_failure) :]
            yield failed
            yield self._list_last_revision(until_failure)[:1]  # The bad template began here.
            yield self._filter(after_failure, HealthResult.HEALTHY)[:1]  # This ended the failure.
            yield [command for command in current if command.has_drained]  # A retry has begun.


def _has_left_short(view: View, command: Disruption) -> bool:
    """Return whether the command has moved on, and a workload of it may still lack ready pods."""
    if command.status.outcome:
        return command.status.outcome == NOT_RECOVERED and bool(command.moved)
    return _has_moved_on(command) and any(_may_lack_pods(view, o) for o in command.moved)


def _has_moved_on(command: Disruption) -> bool:
    """Return whether the command has evicted pods, and has not seen their workloads recover."""
    return command.has_drained and not _has_seen_recovery(command)


def _has_seen_recovery(command: Disruption) -> bool:
    return command.phase is DisruptionPhase.SUCCEEDED and not command.has_given_up_recovery


def _may_lack_pods(view: View, owner: MovedOwner) -> bool:
    pods = view.count_pods_owned_by(owner.uid)
    ready = pods - view.count_unready_pods(owner.uid)
    if owner.kind == REPLICA_SETS.kind:
        controller: ReplicaSet | StatefulSet | None = view.get(
            REPLICA_SETS, owner.name, owner.namespace
        )
    elif owner.kind == STATEFUL_SETS.kind:
        controller = view.get(STATEFUL_SETS, owner.name, owner.namespace)
    else:  # Its replica count is unknown, but without any pod there is none left to protect.
        return pods > 0 and ready < owner.ready
    if controller is None or controller.uid != owner.uid:
        return False
    replicas = controller.spec.replicas
    return ready < (owner.ready if replicas is None else min(owner.ready, replicas))


def _classify_drain(command: Disruption, pool: str) -> Hashable:
    """Return a key that is equal only for drains with the same budget reasons in the pool."""
    actual = command.status.actual
    in_pool = command.spec.node_pools[pool].nodes
    had_pods = actual and frozenset(bool(n.pods) for n in actual.nodes if n.name in in_pool)
    return command.spec.method, had_pods, bool(command.spec.moved_pods), command.has_displaced_pods
