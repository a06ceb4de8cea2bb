"""Estimates how long the saving from removing a node will last.

Scaling and rollouts undo a packing: within minutes in a busy pool, and after weeks in a quiet one.
A pod is expected to stay for as long again as it has run, so the first estimate is the harmonic
mean of the ages of the node's pods, in which the youngest weigh most. If the pool's recent savings
were used up by new nodes sooner than that, the estimate is the geometric mean of the two times.

The evidence is read from Pods, NodeClaims and Disruptions, so a restarted controller and a plan of
a dump reach the same result.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import accumulate
from math import sqrt
from typing import NamedTuple

from unmoor.drain.recovery import workload_recovery
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import parse_usd
from unmoor.model.kinds import DISRUPTIONS, LEASES
from unmoor.model.moment import HOUR, MAX_TIME, add_seconds
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.modes import karpenter_lease

DEFAULT_H = 2.0
"""The estimate without evidence. It lets clear savings through, and leaves marginal ones."""
MIN_H, MAX_H = 0.5, 24.0
"""The range of each piece of evidence, and so of the estimate."""
SETUP_H = 0.25
"""Pods that were created this soon after the pool's oldest node are young because the pool is."""
HISTORY_H = 2.0
"""Older removals say little about whether demand is rising now."""
SAMPLED_NODES = 100
"""The age of a large pool's pods is taken from about this many nodes."""


class PoolEvidence(NamedTuple):
    """The typical age of a pool's pods, and what became of its recent savings.

    ``undone`` of the ``removals`` were followed by launches that used up half of the saving.
    """

    pod_age_h: float
    dated_pods: int
    removals: int
    undone: int
    lasted_h: float


class Horizon(NamedTuple):
    """The evidence for one node. ``dated_pods`` counts its pods whose own age is part of it."""

    pod_age_h: float
    dated_pods: int
    pool: PoolEvidence

    @property
    def hours(self) -> float:
        """The pods' age, or its geometric mean with how long savings lasted, if that is less."""
        return sqrt(self.pod_age_h * min(self.pod_age_h, self.pool.lasted_h))


class HorizonEstimator:
    """Estimates horizons in one pass, which must have a simulation."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._ctx, self._now = ctx, _get_cluster_time(ctx)
        self._nodes: dict[str, Horizon] = {}
        self._pools: dict[str, tuple[datetime, PoolEvidence]] = {}
        self._moves: dict[str, list[tuple[datetime, datetime]]] = {}
        for command in ctx.view.all(DISRUPTIONS).values():
            if not command.is_observed and workload_recovery.has_moved_pods(ctx.view, command):
                period = command.created_at, command.status.finished_at or MAX_TIME
                for owner in command.all_moved:
                    self._moves.setdefault(owner.uid, []).append(period)

    def estimate(self, node: str, pool: str) -> Horizon:
        if node not in self._nodes:
            if pool not in self._pools:
                self._pools[pool] = self._read_pool(pool)
            set_up_at, evidence = self._pools[pool]
            pods = self._ctx.candidate_cache.get_counted_pods(node)
            ages = [*self._list_ages_h(pods, set_up_at)]
            assumed = [evidence.pod_age_h] * (len(pods) - len(ages))
            self._nodes[node] = Horizon(_get_typical_h(ages + assumed), len(ages), evidence)
        return self._nodes[node]

    def get_move_end(self, pod: Pod) -> datetime | None:
        """Return the end of the command for which the pod was created, or None if there is none."""
        owner, created_at = pod.metadata.controller, pod.created_at
        periods = self._moves.get(owner.uid, ()) if owner else ()
        return max((end for start, end in periods if start <= created_at <= end), default=None)

    def _list_ages_h(self, pods: Iterable[Pod], set_up_at: datetime) -> Iterator[float]:
        """Yield the ages that say how often the workloads change by themselves."""
        for pod in pods:
            if (created_at := pod.metadata.creation_timestamp) is None or created_at > self._now:
                continue
            if (age_h := self._get_age_h(created_at)) >= MAX_H:
                yield MAX_H
            elif (age_h > DEFAULT_H or created_at > set_up_at) and not self.get_move_end(pod):
                yield max(age_h, MIN_H)

    def _get_age_h(self, at: datetime) -> float:
        return (self._now - at).total_seconds() / HOUR

    def _read_pool(self, pool: str) -> tuple[datetime, PoolEvidence]:
        ctx, claims = self._ctx, self._ctx.view.node_claims_launched_by(pool)
        first_at = min((claim.created_at for claim in claims), default=self._now)
        set_up_at = add_seconds(first_at, SETUP_H * HOUR)
        nodes = [n.name for n in ctx.required_simulation.state.nodes if n.node_pool == pool]
        sample = sorted(nodes)[:: max(len(nodes) // SAMPLED_NODES, 1)]
        pods = (pod for node in sample for pod in ctx.candidate_cache.get_counted_pods(node))
        ages = [*self._list_ages_h(pods, set_up_at)]
        savings = [*self._follow_savings(pool)]
        undone = sum(is_undone for _, is_undone in savings)
        # Savings that still last add their time so far. An assumed one of 1h tempers a single case.
        lasted_h = max((1 + sum(h for h, _ in savings)) / (undone + 1), MIN_H) if undone else MAX_H
        age_h = _get_typical_h(ages) if ages else min(DEFAULT_H, lasted_h)
        return set_up_at, PoolEvidence(age_h, len(ages), len(savings), undone, lasted_h)

    def _follow_savings(self, pool: str) -> Iterator[tuple[float, bool]]:
        """Yield for how many hours each recent saving has lasted, and whether it has ended."""
        commands = [
            command
            for command in self._ctx.view.sorted(DISRUPTIONS)
            if command.phase is DisruptionPhase.SUCCEEDED and not command.is_observed
            if pool in command.spec.node_pools and self._is_recent(command.created_at)
        ]
        launches = sorted(self._list_launches(pool, commands))
        times, totals = [at for at, _ in launches], [0.0, *accumulate(usd for _, usd in launches)]
        for command in commands:
            saving = parse_usd(command.spec.saving_per_hour) or 0.0
            # A pool that was only partly drained has lost no node, and so has saved nothing.
            if saving > 0 and command.spec.node_pools[pool].nodes:
                first = bisect_right(times, command.created_at)
                # A saving ends with the launch that brings the later launches to half of it.
                last = bisect_left(totals, totals[first] + saving / 2, first + 1) - 1
                end = times[last] if last < len(times) else self._now
                yield (end - command.created_at).total_seconds() / HOUR, last < len(times)

    def _list_launches(
        self, pool: str, commands: list[Disruption]
    ) -> Iterator[tuple[datetime, float]]:
        """Yield the time and price of the recent launches for pending pods, even if since gone."""
        get_price = self._ctx.required_simulation.get_price
        for claim in self._ctx.view.node_claims_launched_by(pool):
            if self._is_recent(claim.created_at) and not claim.replacement_since:
                yield claim.created_at, get_price(claim.metadata.labels) or 0.0
        replacements = {new.name for command in commands for new in command.replacements}
        for command in commands:
            counted = {node.name for node in command.nodes if node.node_claim not in replacements}
            counted &= set(command.spec.node_pools[pool].nodes)
            if command.status.actual:
                for node in command.status.actual.nodes:
                    if (
                        node.name in counted
                        and node.launched_at
                        and self._is_recent(node.launched_at)
                    ):
                        yield node.launched_at, parse_usd(node.price_usd_per_hour) or 0.0

    def _is_recent(self, at: datetime) -> bool:
        return 0 <= self._get_age_h(at) < HISTORY_H


def _get_typical_h(ages_h: list[float]) -> float:
    """Return the harmonic mean, in which the youngest pods weigh most."""
    return len(ages_h) / sum(1 / age_h for age_h in ages_h) if ages_h else DEFAULT_H


def _get_cluster_time(ctx: DisruptionContext) -> datetime:
    """Limit our time by the Leases of others, since a jump ahead would make every pod look old."""
    renewals = (
        lease.spec.renew_time
        for lease in ctx.view.all(LEASES).values()
        if lease.namespace == names.NODE_LEASES or lease.name == karpenter_lease.LEASE_NAME
    )
    latest = max(filter(None, renewals), default=MAX_TIME)
    return min(ctx.moment.wall, add_seconds(latest, DEFAULT_H * HOUR))
