"""Judges each measure of unmoor's replay against that of Karpenter with the same policy.

| measure | about the same, up to | cannot tell, up to |
|---|---|---|
| spend | 1% | 2% |
| node hours | 1% | 6% |
| the final price | 1% | 6% |
| evictions, except in a rollout | 5%, or 2 | 30% |
| final nodes, launches, pending pods, and evictions in a rollout | 5%, or 2 | 20% |
| downtime | 5%, or 10 s | 70% |
| shares of workloads | 3 points | |

The outages of an unfinished rollout still lose to smaller ones in a finished rollout.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec

from unmoor.model.formatting import round_usd
from unmoor.sim.replay import cleanup
from unmoor.sim.replay.report import ReplayReport


class Tolerance(NamedTuple):
    """A difference up to ``share`` or ``amount`` is within the error of the model.

    It is also too small to matter if it is at most ``small_share`` or ``amount``.
    """

    share: float
    amount: float = 0.0
    small_share: float = 0.05

    def covers(self, own: float, other: float) -> bool:
        return abs(own - other) <= max(self.share * other, self.amount)

    def is_small(self, own: float, other: float) -> bool:
        return Tolerance(min(self.share, self.small_share), self.amount).covers(own, other)


# `make bench BENCH=calibration` measures the mean errors that the tolerances must cover, except for
# launches and pending pods. The amounts keep one pod or one node from deciding the result in a
# small cluster.
_COST = Tolerance(0.02, small_share=0.01)
_NODE_HOURS = Tolerance(0.06, small_share=0.01)
_PRICE = Tolerance(0.06, small_share=0.01)
_COUNT = Tolerance(0.2, 2)
_EVICTIONS = Tolerance(0.3, _COUNT.amount)
_DOWNTIME = Tolerance(0.7, 10)
_SHARE = Tolerance(0, 0.03)
_MEASURES = {
    "bill": ("bill with commitments", "USD", _COST),
    "spent": ("spend", "USD", _COST),
    "spentAfterCleanup": ("spend after the cleanup", "USD", _COST),
    "pricePerHourAfter": ("final price", "USD/h", _PRICE),
    "nodesAfter": ("final nodes", "", _COUNT),
    "nodeHours": ("node hours", "", _NODE_HOURS),
    "evictions": ("evictions", "", _EVICTIONS),
    "evictionsAfterCleanup": ("evictions after the cleanup", "", _EVICTIONS),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s", _DOWNTIME),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s", _DOWNTIME),
    "launchedNodes": ("nodes launched", "", _COUNT),
    "pendingPodsAfter": ("pods left pending", "", _COUNT),
    "meanSingleNodeWorkloadShare": ("replicated workloads on one node", "share", _SHARE),
    "meanSingleZoneWorkloadShare": ("replicated workloads in one zone", "share", _SHARE),
    "singleNodeWorkloadShare": ("replicated workloads on one node at the end", "share", _SHARE),
    "singleZoneWorkloadShare": ("replicated workloads in one zone at the end", "share", _SHARE),
}
_DURATION = Tolerance(_COUNT.share, 30)
_OUTAGES = {
    "workloadsDown": ("workloads that went down", "", _COUNT._replace(amount=0)),
    **{key: measure for key, measure in _MEASURES.items() if measure[2] is _DOWNTIME},
}
_MOVES = {
    # This tolerance is an assumption, because the model's error in rollouts is not measured.
    "evictions": ("evictions", "", _COUNT),
    "nodesAfter": _MEASURES["nodesAfter"],
    "launchedNodes": _MEASURES["launchedNodes"],
    "driftedNodesAfter": ("nodes left drifted", "", Tolerance(0)),
}
_ROLLOUT_MEASURES = {
    "good": {
        **_OUTAGES,
        "rolloutSeconds": ("rollout time", "s", _DURATION),
        **_MOVES,
        "pricePerHourAfter": _MEASURES["pricePerHourAfter"],
    },
    "bad": {**_OUTAGES, "recoverySeconds": ("recovery after the revert", "s", _DURATION), **_MOVES},
}
"""The replays of a rollout end at different times, so their spend cannot be compared."""
_OUTAGE_KEYS = frozenset((*_OUTAGES, "recoverySeconds"))
_ONLY_IN_JSON = frozenset(("singleNodeWorkloadShare", "singleZoneWorkloadShare"))
"""Release 0.4.0 has these keys. The last moment of a replay is mostly chance."""
_RUNNING_TOTALS = ("evictions", "spent")
"""The measures that a price sample has too."""


class ComparedMeasure(msgspec.Struct, frozen=True, rename="camel"):
    """One figure of both replays. Less is better, and ``winner`` is None if that is unknown.

    A tie ``is_uncertain`` if the difference would matter, but lies within the error of the model.
    ``other_policy`` is Karpenter's figure with another policy, and has no say in the winner.
    """

    key: str
    name: str
    unit: str
    karpenter: float | None
    unmoor: float | None
    winner: Literal["karpenter", "unmoor", "tie"] | None = None
    other_policy: float | None = None
    is_uncertain: bool = False

    @property
    def is_shown(self) -> bool:
        return self.key not in _ONLY_IN_JSON


def are_costs_comparable(*reports: ReplayReport) -> bool:
    """A node without a price costs the same in all replays only if it runs throughout."""
    return all(r.stats.spent is not None and not r.stats.unpriced_node_changes for r in reports)


def _get_totals(report: ReplayReport, key: str) -> cleanup.Totals:
    return [(sample.at_seconds, getattr(sample, key) or 0) for sample in report.price_series]


def _get_figures(report: ReplayReport, cleanup_s: float | None) -> dict[str, float | None]:
    figures: dict[str, float | None] = msgspec.to_builtins(report.stats)
    if report.bill:
        figures["bill"] = report.bill.spent
    if report.rollout:
        figures |= msgspec.to_builtins(report.rollout)
        if report.rollout.drifted_nodes_after:
            figures["rolloutSeconds"] = None  # Giving up early must not count as being fast.
    if cleanup_s is not None:
        evictions, spent = (
            cleanup.get_total_after(_get_totals(report, key), cleanup_s) for key in _RUNNING_TOTALS
        )
        figures["evictionsAfterCleanup"] = evictions
        figures["spentAfterCleanup"] = None if report.stats.spent is None else round_usd(spent)
    return figures


def list_measures(
    unmoor: ReplayReport, karpenter: ReplayReport, cleanup_s: float | None
) -> Iterator[ComparedMeasure]:
    ours, theirs = (_get_figures(report, cleanup_s) for report in (unmoor, karpenter))
    has_costs = are_costs_comparable(unmoor, karpenter)
    measures = _ROLLOUT_MEASURES.get(unmoor.scenario.rollout, _MEASURES)
    for key, (name, unit, tolerance) in measures.items():
        if key not in ours or key not in theirs:
            continue
        own, baseline = ours[key], theirs[key]
        measure = ComparedMeasure(key, name, unit, baseline, own)
        if (
            own is None
            or baseline is None
            or (unit.startswith("USD") and not has_costs)
            or not _is_decided(measure, tolerance, unmoor, karpenter)
        ):
            yield measure
        elif tolerance.covers(own, baseline):
            is_uncertain = not tolerance.is_small(own, baseline)
            yield msgspec.structs.replace(measure, winner="tie", is_uncertain=is_uncertain)
        else:
            winner = "karpenter" if baseline < own else "unmoor"
            yield msgspec.structs.replace(measure, winner=winner)


def _is_decided(
    measure: ComparedMeasure, tolerance: Tolerance, unmoor: ReplayReport, karpenter: ReplayReport
) -> bool:
    """Return whether the measure can be judged.

    Unfinished rollouts have done different parts of the work, so their totals have no winner. An
    outage can only grow, so it loses to a clearly smaller one in a finished rollout. A rollout time
    is known only once it is final.
    """
    is_unfinished = unmoor.has_unfinished_rollout or karpenter.has_unfinished_rollout
    if measure.key == "rolloutSeconds" or not is_unfinished:
        return True
    own, baseline = measure.unmoor or 0, measure.karpenter or 0
    if measure.key not in _OUTAGE_KEYS or tolerance.covers(own, baseline):
        return False
    return not (unmoor if own < baseline else karpenter).has_unfinished_rollout


def analyze_cleanup(unmoor: ReplayReport, karpenter: ReplayReport) -> cleanup.Cleanup:
    """Find the end of the cleanup, and each total in which it has put unmoor behind."""
    end_s = cleanup.find_end(_get_totals(report, "evictions") for report in (unmoor, karpenter))
    if end_s is None:
        return cleanup.Cleanup(None)
    repayments, policy = [], karpenter.scenario.policy
    for key in _RUNNING_TOTALS if are_costs_comparable(unmoor, karpenter) else ("evictions",):
        own, other = _get_totals(unmoor, key), _get_totals(karpenter, key)
        tolerance = _MEASURES[key][2]
        ours, theirs = (cleanup.get_total(totals, end_s) for totals in (own, other))
        if ours <= theirs or tolerance.covers(ours, theirs):
            continue
        at_s = cleanup.find_repayment(own, other, end_s)
        is_level = tolerance.covers(*(cleanup.get_total_after(t, end_s) for t in (own, other)))
        if is_level and own[-1][1] > other[-1][1]:
            at_s = None  # A projection would rest on a difference within the model's error.
        repayments.append(cleanup.Repayment(key, round_usd(ours - theirs), at_s, policy))
    return cleanup.Cleanup(round(end_s), tuple(repayments))
