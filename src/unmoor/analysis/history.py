"""Disruption history: the predicted and actual savings and pod moves of each command.

Actual savings use the prices recorded when the command ran, not current prices.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from unmoor.analysis.partial_drains import list_recorded
from unmoor.analysis.plan.schema import PlanPartialDrain, ReportStruct
from unmoor.model.disruption import Disruption, DisruptionPhase, Stall
from unmoor.model.formatting import format_names, parse_usd
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import MAX_TIME, MIN_TIME
from unmoor.model.state.snapshot import View
from unmoor.policy.cost.savings import subtract_prices, sum_usd

USD_DIGITS = 6
MANUAL_ACTION = "drain/manual"


class HistoryEntry(ReportStruct):
    """The history of one command. Savings are in USD, negative if the cost rose, and None if
    unknown.

    ``unplaced_pods`` were unschedulable after eviction. The cost of nodes launched for them is not
    subtracted from the savings. If the command ran with commitments, its savings are those on the
    bill, and it also has the actual saving at list prices and the commitment that it left unused.
    ``run_by`` names the commands that later did what an observed command had proposed.
    The nodes of ``partial_drains`` stay, and the pods that left them count in ``pods_moved``.
    ``rollout_failure`` says what did not become healthy on a new template, whatever the phase.
    ``overrides`` counts the pods whose protections gave way, by what ended them. ``drained_by``
    names the manual drains that had taken pods from its nodes before.
    """

    name: str
    action: str
    phase: str
    nodes: tuple[str, ...]
    left_out: tuple[str, ...]
    started_at: datetime | None
    finished_at: datetime | None
    duration_seconds: float | None
    predicted_saving_per_hour: float | None
    real_saving_per_hour: float | None
    predicted_pods_moved: int
    pods_moved: int | None
    unplaced_pods: tuple[str, ...]
    message: str
    stalled: Stall | None = None
    outcome: str = ""
    pools: tuple[str, ...] = ()
    list_saving_per_hour: float | UnsetType = UNSET
    unused_commitment_per_hour: float | UnsetType | None = UNSET
    run_by: tuple[str, ...] = ()
    partial_drains: tuple[PlanPartialDrain, ...] | UnsetType = UNSET
    rollout_failure: str | UnsetType = UNSET
    overrides: dict[str, int] | UnsetType = UNSET
    drained_by: tuple[str, ...] | UnsetType = UNSET

    @property
    def is_manual(self) -> bool:
        return self.action == MANUAL_ACTION


class HistoryTotals(ReportStruct):
    """Totals over the commands that removed their nodes.

    ``succeeded`` leaves out those that then failed a rollout's health check. ``compared`` counts
    those whose predicted and actual savings are both known. ``real_saving_per_hour`` leaves out
    what scaling has since undone. ``pods_moved`` also counts the pods of cancelled commands
    and of manual drains.
    """

    succeeded: int
    nodes_removed: int
    pods_moved: int
    real_saving_per_hour: float
    without_real_saving: int
    compared: int
    compared_predicted_per_hour: float
    compared_real_per_hour: float


def list_entries(view: View, since: datetime | None = None) -> tuple[HistoryEntry, ...]:
    """Return the commands, oldest first, except those that finished before ``since``."""
    return build_entries(view, list_commands(view, since))


def list_commands(view: View, since: datetime | None = None) -> list[Disruption]:
    """Return the Disruptions that ``list_entries`` describes."""
    ordered = sorted(view.all(DISRUPTIONS).values(), key=lambda c: c.sort_key)
    return [c for c in ordered if since is None or (c.status.finished_at or since) >= since]


def sum_entries(entries: Sequence[HistoryEntry], undone_per_hour: float = 0.0) -> HistoryTotals:
    completed = [e for e in entries if e.phase == DisruptionPhase.SUCCEEDED and not e.is_manual]
    finished = [entry for entry in entries if DisruptionPhase(entry.phase).is_final]
    with_actual = [entry for entry in completed if entry.real_saving_per_hour is not None]
    comparable = [entry for entry in with_actual if entry.predicted_saving_per_hour is not None]
    return HistoryTotals(
        succeeded=sum(not entry.rollout_failure for entry in completed),
        nodes_removed=sum(len(entry.nodes) - len(entry.left_out) for entry in completed),
        pods_moved=sum(entry.pods_moved or 0 for entry in finished),
        real_saving_per_hour=_sum_usd(
            (*(entry.real_saving_per_hour for entry in with_actual), -undone_per_hour)
        ),
        without_real_saving=len(completed) - len(with_actual),
        compared=len(comparable),
        compared_predicted_per_hour=_sum_usd(e.predicted_saving_per_hour for e in comparable),
        compared_real_per_hour=_sum_usd(entry.real_saving_per_hour for entry in comparable),
    )


def _sum_usd(amounts: Iterable[float | None]) -> float:
    return round(sum_usd(amounts) or 0.0, USD_DIGITS) or 0.0  # The result is never -0.0.


def build_entries(view: View, commands: Iterable[Disruption]) -> tuple[HistoryEntry, ...]:
    """Describe the commands, and recognize the observed ones that unmoor ran later.

    An observer withdraws a command when its pool is adopted, before the object could record that.
    """
    runs, entries = _find_runs(view), []
    manual = [build_entry(drain) for drain in list_commands(view) if drain.is_manual_drain]
    for command in commands:
        entry = build_entry(command)
        if command.phase is DisruptionPhase.CANCELLED and (by_node := runs.get(command.name)):
            is_whole, run_by = (
                len(by_node) == len(command.nodes),
                tuple(dict.fromkeys(by_node.values())),
            )
            part = "it" if is_whole else f"it for {format_names([*by_node])}"
            message = f"unmoor later ran {part} as {format_names(run_by)}"
            outcome = "Executed" if is_whole else "PartlyExecuted"
            entry = replace(entry, outcome=outcome, message=message, run_by=run_by)
        entries.append(replace(entry, drained_by=_list_earlier_drains(entry, manual) or UNSET))
    return tuple(entries)


def _list_earlier_drains(entry: HistoryEntry, manual: Iterable[HistoryEntry]) -> tuple[str, ...]:
    """A node that a user has drained is removed as an empty one, which would hide its pods."""
    if entry.is_manual:
        return ()
    earlier = (d for d in manual if (d.started_at or MIN_TIME) <= (entry.finished_at or MAX_TIME))
    return tuple(drain.name for drain in earlier if drain.nodes[0] in entry.nodes)


def _find_runs(view: View) -> dict[str, dict[str, str]]:
    """Map an observed command to its nodes that the same method took later, and by which command.

    Only a node's last observation counts, since the earlier ones really were withdrawn.
    """
    commands = list_commands(view)
    observed = {(n.uid, c.spec.method): c.name for c in commands if c.is_observed for n in c.nodes}
    runs: dict[str, dict[str, str]] = {}
    for command in commands:
        if command.is_running or command.phase is DisruptionPhase.SUCCEEDED:
            for node in command.nodes:
                if name := observed.get((node.uid, command.spec.method)):
                    runs.setdefault(name, {})[node.name] = command.name
    return runs


def build_entry(command: Disruption) -> HistoryEntry:
    spec, status = command.spec, command.status
    starts = filter(None, (command.metadata.creation_timestamp, status.started_at))
    started_at, finished_at = min(starts, default=None), status.finished_at
    saving, pods = _get_actual_result(command)
    if (displaced := status.partial_drain.pods_moved) and (pods is not None or command.is_finished):
        pods = (pods or 0) + displaced
    failures = [h for _, h in sorted(status.health.items()) if h.is_failure or h.is_tolerated]
    overrides = Counter(m.overridden_by for m in status.pod_moves.records if m.overridden)
    entry = HistoryEntry(
        name=command.name,
        action=command.action,
        phase=str(DisruptionPhase.OBSERVED if command.is_observed else command.phase),
        nodes=tuple(node.name for node in spec.nodes),
        left_out=tuple(node.name for node in spec.nodes if node.name in status.excluded),
        started_at=started_at,
        finished_at=finished_at,
        duration_seconds=max((finished_at - started_at).total_seconds(), 0)
        if started_at and finished_at
        else None,
        predicted_saving_per_hour=parse_usd(spec.saving_per_hour),
        real_saving_per_hour=saving,
        predicted_pods_moved=spec.moved_pods,
        pods_moved=pods,
        unplaced_pods=tuple(sorted(status.unschedulable.values())),
        message=status.message,
        stalled=command.stall,
        outcome=command.status.outcome,
        pools=tuple(sorted(spec.node_pools)),
        partial_drains=list_recorded(command) or UNSET,
        rollout_failure="; ".join(h.message or h.result for h in failures) or UNSET,
        overrides=dict(overrides) or UNSET,
    )
    if command.is_manual_drain:
        moved = len(status.pod_moves.records) + status.pod_moves.omitted
        return replace(entry, action=MANUAL_ACTION, nodes=(spec.summary,), pods_moved=moved)
    if saving is None or status.actual is None or (bill := status.actual.bill) is None:
        return entry
    # The recorded saving is that of all nodes together, so it is unknown for a part of them.
    is_whole = status.excluded.keys().isdisjoint(node.name for node in status.actual.nodes)
    return replace(
        entry,
        real_saving_per_hour=parse_usd(bill.saving_per_hour) if is_whole else None,
        list_saving_per_hour=saving,
        unused_commitment_per_hour=parse_usd(bill.unused_commitment_per_hour),
    )


def _get_actual_result(command: Disruption) -> tuple[float | None, int | None]:
    """Return the actual saving and the number of moved pods, each None until the drain has ended.

    A node that the command kept saves nothing, but the pods that had already left it count.
    """
    if (actual := command.status.actual) is None:
        return None, None
    from_kept = [node.pods_moved for node in actual.nodes if node.pods_moved is not None]
    if command.phase is DisruptionPhase.CANCELLED and from_kept:
        return None, sum(from_kept)
    if command.phase not in {DisruptionPhase.WORKLOAD_RECOVERY, DisruptionPhase.SUCCEEDED}:
        return None, None
    removed = [node for node in actual.nodes if node.name not in command.status.excluded]
    difference = subtract_prices(removed, actual.replacements)
    saving = None if difference is None else round(difference, USD_DIGITS)
    return saving, sum(node.pods for node in removed) + sum(from_kept)
