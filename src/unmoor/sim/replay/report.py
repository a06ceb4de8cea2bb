"""The parameters and the outcome of a replay.

docs/reference/formats.md describes the usual figures. These ones measure the spread of replicas:

- ``singleNodeWorkloadShare``, ``singleZoneWorkloadShare``: Of the workloads that have several ready
  pods at the end, the share from 0 to 1 that has all of them on one node, or in one zone.
- ``meanSingleNodeWorkloadShare``, ``meanSingleZoneWorkloadShare``: The same shares, averaged over
  the time of the replay, without the workloads that began on one node or in one zone.

The JSON lists the first 20,000 cases in ``violations``, and counts all by kind in ``wishes``.
``priceSeries`` has a sample for each minute, or fewer in a replay of more than a week.
"""

from collections.abc import Mapping
from typing import Literal

import msgspec

from unmoor.model.moment import HOUR
from unmoor.sim.replay.bill_meter import ReplayBill
from unmoor.sim.replay.demand import DemandCoverage, RecordedDemand
from unmoor.sim.replay.rollout import RolloutStats, Template
from unmoor.sim.replay.violations import ReplayViolation, ViolationKind
from unmoor.sim.replay.world import ReplayMode
from unmoor.sim.traces.generator import DEFAULT_DEPLOYMENTS, Trace, generate_trace


class ReplayScenario(msgspec.Struct, frozen=True, kw_only=True):
    """Replay parameters. ``churn`` is the share of ReplicaSet pods added or removed per hour.

    ``trace`` names a seeded trace with this many ``deployments``, which replaces the churn. Without
    a ``mode``, unmoor runs in that of the snapshot. ``policy`` replaces the ``consolidationPolicy``
    of the NodePools that consolidate.
    """

    hours: float = 1.0
    churn: float = 0.1
    seed: int = 1
    settings: Mapping[str, str] = {}
    trace: str = ""
    deployments: int = DEFAULT_DEPLOYMENTS
    mode: ReplayMode | Literal[""] = ""
    demand: RecordedDemand | msgspec.UnsetType = msgspec.UNSET
    """It replaces the churn too. A report keeps only its coverage."""
    policy: str = ""
    rollout: Template | Literal[""] = ""
    """It ends the replay early once it is over. Only a busy trace changes the demand meanwhile."""

    def generate_trace(self) -> Trace:
        return generate_trace(self.trace, self.seed, self.hours * HOUR, self.deployments)


class PriceSample(msgspec.Struct, frozen=True, rename="camel"):
    """The cluster at one time. ``spent`` and ``evictions`` are running totals."""

    at_seconds: int
    nodes: int
    price_per_hour: float | None
    spent: float | None
    evictions: int


class ReplayedCommand(msgspec.Struct, frozen=True, rename="camel"):
    """A command with its start time and final phase."""

    at_seconds: int
    action: str
    nodes: tuple[str, ...]
    reason: str
    phase: str


class ReplayStats(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Totals. Money is in USD, excludes unpriced nodes, and is None if no price is known.

    The figures "at estimates" are the parts of the spend and of the fall in the hourly price that
    come from nodes with an estimated spot price.
    """

    nodes_before: int
    nodes_after: int
    price_per_hour_before: float | None
    price_per_hour_after: float | None
    spent: float | None
    unpriced_nodes: int
    unpriced_node_changes: int
    commands: int
    unfinished_commands: int
    last_command_end_seconds: int
    evictions: int
    max_evictions_per_pod: int = msgspec.field(name="mostEvictionsOfOnePod")
    pending_pods_before: int
    pending_pods_after: int
    churn_events: int
    single_replica_downtime_seconds: int
    multi_replica_downtime_seconds: int
    provisioned_nodes: int
    unplanned_nodes: int
    launched_nodes: int
    lost_pods: int
    ranking_writes_per_node_hour: float
    single_zone_workload_share: float | None
    single_node_workload_share: float | None
    mean_single_zone_workload_share: float | None
    mean_single_node_workload_share: float | None
    node_hours: float
    spent_at_estimates: float = 0.0
    saving_at_estimates_per_hour: float = 0.0


class ReplayReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The outcome of a replay. Names are those in the dump; ``crashes`` are tracebacks."""

    scenario: ReplayScenario
    stats: ReplayStats = msgspec.field(name="figures")
    violation_counts: dict[ViolationKind, int] = msgspec.field(name="wishes")
    violations: tuple[ReplayViolation, ...]
    commands: tuple[ReplayedCommand, ...]
    removed_nodes: tuple[str, ...]
    evicted_pods: tuple[str, ...]
    warnings: tuple[str, ...]
    crashes: tuple[str, ...]
    price_series: tuple[PriceSample, ...]
    bill: ReplayBill | msgspec.UnsetType = msgspec.UNSET
    demand: DemandCoverage | msgspec.UnsetType = msgspec.UNSET
    rollout: RolloutStats | msgspec.UnsetType = msgspec.UNSET

    @property
    def has_unfinished_rollout(self) -> bool:
        return isinstance(self.rollout, RolloutStats) and not self.rollout.is_finished
