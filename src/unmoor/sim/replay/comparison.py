"""Replays the same cluster and demand under the model of Karpenter and under unmoor.

An adopted pool keeps its consolidation policy, so both replays of a comparison have the same one.

Karpenter's replays release every pool, and unmoor's adopts them all. ``--expect`` checks unmoor's
replay, and the exit code does not depend on the winner.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.config import settings
from unmoor.model.formatting import PRICE_REMEDY, join_with_and, pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import BALANCED, WHEN_EMPTY_OR_UNDERUTILIZED
from unmoor.model.state import pause, scoring
from unmoor.model.state.pause import has_observe_annotation
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import permission
from unmoor.reports.processes import Job, JobFailure, Progress, start_jobs
from unmoor.sim import virtual_time
from unmoor.sim.replay.cleanup import Cleanup
from unmoor.sim.replay.karpenter_objects import check_provisioners
from unmoor.sim.replay.measures import (
    ComparedMeasure,
    analyze_cleanup,
    are_costs_comparable,
    list_measures,
)
from unmoor.sim.replay.objects import get_replay_scoring, merge_settings
from unmoor.sim.replay.report import ReplayReport, ReplayScenario
from unmoor.sim.replay.run import replay
from unmoor.snapshot.types import ClusterSnapshot

MODEL_NOTE = (
    "Karpenter is a model here, built from its documented and measured behaviour. A difference "
    'within the error of the model reads "cannot tell", unless it is small enough to be "about the '
    'same". A larger one may still change with the seed.'
)


class ReplayComparison(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The reports, and what follows from them. ``cautions`` limit what the measures mean."""

    summary: tuple[str, ...]
    model: str = MODEL_NOTE
    measures: tuple[ComparedMeasure, ...]
    cleanup: Cleanup
    cautions: tuple[str, ...]
    notes: tuple[str, ...]
    karpenter: ReplayReport
    other_policy: ReplayReport | None = None
    """Karpenter's report in ``with_other_policy``, under the key that earlier releases have."""
    unmoor: ReplayReport
    with_other_policy: ReplayComparison | msgspec.UnsetType = msgspec.UNSET
    """The same comparison with the consolidation policy that ``choose_other_policy`` returns."""
    packing: ReplayComparison | msgspec.UnsetType = msgspec.UNSET
    """The same comparison with a scheduler that scores by MostAllocated."""

    @property
    def by_policy(self) -> tuple[ReplayComparison, ...]:
        """This comparison, and the one with the other policy if there is one."""
        return (self, self.with_other_policy) if self.with_other_policy else (self,)

    @property
    def reports(self) -> tuple[ReplayReport, ...]:
        """Karpenter's and unmoor's report for each policy."""
        return tuple(report for own in self.by_policy for report in (own.karpenter, own.unmoor))

    @property
    def crashes(self) -> tuple[str, ...]:
        others = () if self.packing is msgspec.UNSET else self.packing.crashes
        return (*(crash for report in reversed(self.reports) for crash in report.crashes), *others)


def choose_other_policy(view: View) -> str:
    """Return the policy that both are also tried with, or "" if none would change anything."""
    pools = (p for p in view.sorted(kinds.NODE_POOLS) if not p.is_static)
    policies = {p.spec.disruption.consolidation_policy for p in pools if p.is_consolidation_enabled}
    if not policies:
        return ""
    return WHEN_EMPTY_OR_UNDERUTILIZED if policies == {BALANCED} else BALANCED


def name_replay(scenario: ReplayScenario) -> str:
    """Name the controller, and its policy unless that is the cluster's own."""
    name = "Karpenter" if scenario.mode == "karpenter" else "unmoor"
    return f"{name} with {scenario.policy}" if scenario.policy else name


def compare(
    snapshot: ClusterSnapshot,
    scenario: ReplayScenario,
    progress: Callable[[str], None] = lambda _: None,
) -> ReplayComparison:
    """Run the replays in parallel. ``scenario.mode`` is that of unmoor. Raises Failure."""
    if problem := _check_cluster(snapshot):
        damage = [str(gap) for gap in snapshot.left_out if not gap.is_safe]
        raise Failure(f"cannot compare with Karpenter: {problem}", damage[:1])

    def run(own: ReplayScenario, send: Callable[[str], None]) -> ReplayReport:
        # Their status line has room for one estimate. unmoor's replays are the slowest.
        end = ":" if own is scenario else "[,:]"
        return virtual_time.run(replay(snapshot, own, lambda line: send(re.split(end, line)[0])))

    unmoors = [scenario]
    # A bad rollout is about drift, to which no consolidation policy applies.
    if scenario.rollout != "bad" and (policy := choose_other_policy(snapshot.store)):
        unmoors.append(replace(scenario, policy=policy))
    pairs = [(replace(own, mode="karpenter"), own) for own in unmoors]
    jobs = {name_replay(own): partial(run, own) for pair in pairs for own in pair}
    reports = run_in_parallel(jobs, progress)
    first, *others = (
        compare_reports(snapshot, reports[name_replay(karpenter)], reports[name_replay(unmoor)])
        for karpenter, unmoor in pairs
    )
    return add_other_policy(first, others[0]) if others else first


def add_other_policy(own: ReplayComparison, other: ReplayComparison) -> ReplayComparison:
    """Return the comparison with the cluster's own policies, extended by that with another."""
    figures = {measure.key: measure.karpenter for measure in other.measures}
    return replace(
        own,
        measures=tuple(replace(m, other_policy=figures.get(m.key)) for m in own.measures),
        cautions=tuple(dict.fromkeys((*own.cautions, *other.cautions))),
        notes=tuple(dict.fromkeys((*own.notes, *other.notes))),
        other_policy=other.karpenter,
        with_other_policy=other,
    )


def compare_with_packing(
    snapshot: ClusterSnapshot, scenario: ReplayScenario, progress: Callable[[str], None]
) -> ReplayComparison:
    """Compare twice: with the cluster's scheduler, and with one that packs. Raises Failure."""
    if get_replay_scoring(snapshot.store, scenario.settings) == settings.MOST_ALLOCATED:
        raise Failure(
            "the scheduler already scores by MostAllocated: remove --packing, or add "
            f"--setting {scoring.SETTING}=LeastAllocated to see what that saves"
        )
    stated = {**scenario.settings, scoring.SETTING: settings.MOST_ALLOCATED}
    usual = compare(snapshot, scenario, lambda line: progress(f"{line} (1/2)"))
    packing = compare(
        snapshot, replace(scenario, settings=stated), lambda line: progress(f"{line} (2/2)")
    )
    added = (f"With MostAllocated: {c}" for c in packing.cautions if c not in usual.cautions)
    return replace(usual, packing=packing, cautions=(*usual.cautions, *added))


def run_in_parallel(
    jobs: Mapping[str, Job[ReplayReport]], progress: Progress
) -> dict[str, ReplayReport]:
    """Return the report of each job, by the name of its controller.

    A comparison needs all of them, so this raises Failure as soon as one fails.
    """
    reports = {}
    with start_jobs(jobs, progress) as results:
        for name, result in results:
            if isinstance(result, JobFailure):
                raise Failure(f"the replay under {name} {result.problem}", result.traceback)
            reports[name] = result
    return reports


def _check_cluster(snapshot: ClusterSnapshot) -> str:
    store = snapshot.store
    pools = store.sorted(kinds.NODE_POOLS)
    if problem := check_provisioners(store):
        return f"{problem}; remove --compare"
    if not any(pool.origin is Origin.NODE_POOL for pool in pools):
        return (
            "the input has no NodePools; add them with another --from, use `unmoor dump`, or "
            "remove --compare"
        )
    if not store.all(kinds.NODES) and not store.all(kinds.PODS):
        return "the input has no Nodes and no Pods; use `unmoor dump` or --trace"
    return ""


def compare_reports(
    snapshot: ClusterSnapshot, karpenter: ReplayReport, unmoor: ReplayReport
) -> ReplayComparison:
    """Compare two replays with the same policy."""
    cleanup = Cleanup(None) if unmoor.rollout else analyze_cleanup(unmoor, karpenter)
    measures = tuple(list_measures(unmoor, karpenter, cleanup.end_seconds))
    notes = dict.fromkeys((*unmoor.warnings, *karpenter.warnings))
    return ReplayComparison(
        summary=tuple(_summarize(measures)),
        measures=measures,
        cleanup=cleanup,
        cautions=tuple(_list_cautions(snapshot, karpenter, unmoor)),
        notes=tuple(note for note in notes if note != snapshot.unsafe_cause),  # It is a caution.
        karpenter=karpenter,
        unmoor=unmoor,
    )


def _summarize(measures: Sequence[ComparedMeasure]) -> Iterator[str]:
    """Yield a sentence for each controller that wins any measure, the cheaper one first."""
    winners: dict[str, list[str]] = {}
    for measure in (m for m in measures if m.is_shown and m.winner not in {None, "tie"}):
        winner = "Karpenter" if measure.winner == "karpenter" else "unmoor"
        winners.setdefault(winner, []).append(measure.name)
    for winner, won in winners.items():
        yield f"{winner} wins on {join_with_and(won)}."
    if uncertain := [m.name for m in measures if m.is_shown and m.is_uncertain]:
        yield f"The model cannot tell which is better on {join_with_and(uncertain)}."
    elif not any(measure.winner for measure in measures):
        yield "No measure can be compared."
    elif not winners:
        yield "The controllers are about the same in every measure that was compared."


def _describe_pauses(snapshot: ClusterSnapshot, scenario: ReplayScenario) -> Iterator[str]:
    """Name each pause and observe mode, so that they are not mistaken for a lack of savings."""
    view, moment = snapshot.store.freeze(), snapshot.moment
    view.settings, _ = settings.read(merge_settings(view, scenario.settings))
    for pool in view.sorted(kinds.NODE_POOLS):
        stays_observed = scenario.mode == "standalone" or permission.is_handed_over(pool)
        causes = {
            "the setting unmoor.paused": pause.get_cluster_pause(view, moment),
            f"its annotation {names.PAUSED}": pause.get_annotated_pause(pool, moment),
            f"its annotation {names.OBSERVE}": stays_observed and has_observe_annotation(pool),
        }
        if cause := next(filter(causes.get, causes), ""):
            yield f"unmoor does not act on NodePool {pool.name} at the start, because of {cause}."
    if methods := ", ".join(sorted(view.settings.observe)):
        yield f"unmoor only observes {methods}, because of the setting unmoor.observe."


def _list_cautions(
    snapshot: ClusterSnapshot, karpenter: ReplayReport, unmoor: ReplayReport
) -> Iterator[str]:
    if not snapshot.is_safe:
        yield f"The input is incomplete, so all results are unverified ({snapshot.unsafe_cause})."
    yield from _describe_pauses(snapshot, unmoor.scenario)
    reports = {name_replay(report.scenario): report for report in (karpenter, unmoor)}
    if not are_costs_comparable(*reports.values()):
        counts = ", ".join(f"{r.stats.unpriced_nodes:,} under {n}" for n, r in reports.items())
        yield (
            f"Costs are not compared, because they leave out the nodes without a price ({counts}): "
            f"{PRICE_REMEDY}."
        )
    elif count := unmoor.stats.unpriced_nodes:
        yield f"All costs leave out {pluralize(count, 'node')} without a price."
    if unfinished := [n for n, r in reports.items() if r.has_unfinished_rollout]:
        yield (
            f"The replay ended before the rollout was over under {join_with_and(unfinished)}, so "
            "the totals have no winner, and outages may still grow. Raise --hours."
        )
    fewest_lost = min(report.stats.lost_pods for report in reports.values())
    for name, report in reports.items():
        if lost := report.stats.lost_pods - fewest_lost:
            yield (
                f"The cluster ran less work under {name}: it lost {pluralize(lost, 'more pod')} "
                "that no controller recreates."
            )
        if report.crashes:
            yield f"The replay under {name} had an internal error, so its figures may be wrong."
