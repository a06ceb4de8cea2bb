"""Writes the recorded ranking of the nodes as PreferNoSchedule taints.

Their value identifies the taints as ours after a restart, and they stay until there is a new
ranking. A node whose taint a user removes, or whose write fails, is left alone for a while. All
are lifted while a zone is down, so that the pods of that zone can spread over the other nodes.

While a rollout takes a single replica down, the outdated nodes are tainted whatever the ranking
says, and however often they have been written.

When a command succeeds, a metric counts where its pods were scheduled.
"""

from collections.abc import Container, Mapping, Sequence
from math import inf

import msgspec
from msgspec.structs import replace

from unmoor.drain.workloads.workload_health import get_workload
from unmoor.drain.workloads.workload_health.replicas import list_replicas
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Rank
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.kinds import NODES, object_ref
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.commands import placement_accuracy
from unmoor.policy.commands.placement_accuracy import ExpectedPlacements
from unmoor.policy.context import concurrency
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.health import zone_outage
from unmoor.policy.soft_taints import lifting, ranks
from unmoor.steps.effects import MetricSample, Patch, Publish, patch_if_unchanged
from unmoor.steps.step import Step

MAX_WRITES_PER_STEP = 50
MAX_WRITES_PER_HOUR = 4
"""The limit for one node. The last of them can only remove its taints."""
MAX_ATTEMPTS = 3
"""A write that fails this often in a row is reported, and is not retried at once."""
POLL_S = lifting.EXPIRY_LEAD_S / 2
PRE_EVICTION_PHASES = frozenset({DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING})
CAUSES = {
    Rank.PREFERRED: "new pods need not avoid it",
    Rank.LESS_PREFERRED: "cheaper nodes should get new pods first",
    Rank.GOING_SOON: "likely to be disrupted next",
}


class WriteHistory(msgspec.Struct, frozen=True):
    """A node's last seen ``rank``, and the rank that was last ``sent``. Times are monotonic."""

    rank: Rank
    sent: Rank | None = None
    attempts: int = 0
    sent_at: float = -inf
    changed_at: tuple[float, ...] = ()
    cooldown_until: float = -inf


class Memory(msgspec.Struct, frozen=True):
    """The history of each node by UID, and the planned placements of each running command.

    ``failing`` names the pools whose failed writes have been reported. ``costly_pods`` has the pods
    that should move only once, by command UID, until their replacements are bound.
    """

    nodes: Mapping[str, WriteHistory] = {}
    failing: frozenset[str] = frozenset()
    expected: tuple[ExpectedPlacements, ...] = ()
    costly_pods: Mapping[str, tuple[Pod, ...]] = {}
    overridden: frozenset[str] = frozenset()
    """The nodes that were tainted for such pods, whose taints therefore express no ranking."""


def get_recorded_ranks(view: View, overridden: Container[str] = ()) -> Mapping[str, Rank]:
    """Return the latest ranking of this process, or else the one that the taints express."""
    for _, recorded in view.observations(QueryKind.RANKS):
        return recorded.result or {}
    return {name: rank for name, rank in ranks.read_ranks(view).items() if name not in overridden}


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    if view.identity.is_observing:
        return Step(memory=memory)
    running = concurrency.list_running(view)
    state, metrics = _track_placements(view, memory or Memory(), running)
    state = _track_costly_pods(view, state, running)
    pods = [pod for own in state.costly_pods.values() for pod in own]
    urgent = ranks.rank_for_costly_pods(DisruptionContext(view, moment), pods) if pods else {}
    recorded = {**get_recorded_ranks(view, state.overridden), **urgent}
    still_tainted = (n.name for n in map(view.node, state.overridden) if n and n.rank)
    state = replace(state, overridden=frozenset((*urgent, *still_tainted)))
    pools = ranks.list_tainted_pools(view)
    nodes = [n for n in view.sorted(NODES) if n.name in recorded or n.uid in state.nodes or n.rank]
    state, events = _update_histories(view, state, nodes, moment)
    ranked = [node for node in nodes if node.name in recorded or node.rank]
    lifted = {name: i for i, name in enumerate(lifting.find_needed_nodes(view, ranked, moment))}
    if ranked and zone_outage.find_outages(view, moment):
        pools = set()
    histories, patches = dict(state.nodes), list[Patch]()
    wake_at = moment.after(POLL_S) if ranked else None
    for node in sorted(ranked, key=lambda node: lifted.get(node.name, inf)):
        may_taint = node.node_pool_name in pools and ranks.may_taint(view, node, moment)
        # A write to the node of a command is of no use, and could conflict with the command's.
        if node.is_deleting or (may_taint and node.disruption):
            continue
        wanted = recorded.get(node.name) if may_taint and node.name not in lifted else None
        history = histories[node.uid]
        counted = replace(history, changed_at=()) if node.name in urgent else history
        rank = _limit_writes(counted, wanted or Rank.PREFERRED, moment)
        if rank is None or (patch := _build_patch(node, rank)) is None:
            continue
        if len(patches) == MAX_WRITES_PER_STEP:
            wake_at = moment.after(view.settings.timing.disruption_requeue_delay_s)
            break
        patches.append(patch)
        attempts = history.attempts + 1 if history.sent == rank else 1
        histories[node.uid] = replace(history, sent=rank, attempts=attempts, sent_at=moment.mono)
    gauge = MetricSample("nodes_going_soon", value=sum(n.rank is Rank.GOING_SOON for n in ranked))
    state = replace(state, nodes=histories)
    return Step((*patches, *events), state, wake_at=wake_at, metrics=(*metrics, gauge))


def _limit_writes(history: WriteHistory, wanted: Rank, moment: Moment) -> Rank | None:
    """Return the rank to write, if any. It is never worse than the wanted one."""
    # Enough writes must remain to take the taints off again, one by one.
    needed = 3 if wanted > history.rank > Rank.PREFERRED else 2
    remaining = MAX_WRITES_PER_HOUR - sum(moment.mono - at <= HOUR for at in history.changed_at)
    if moment.mono < history.cooldown_until or (remaining < needed and wanted < history.rank):
        wanted = Rank.PREFERRED
    elif remaining < needed:
        return None
    is_failing = history.attempts >= MAX_ATTEMPTS and history.sent == wanted
    retry_at = history.sent_at + (HOUR / MAX_WRITES_PER_HOUR if wanted else POLL_S)
    return None if is_failing and moment.mono < retry_at else wanted


def _build_patch(node: Node, rank: Rank) -> Patch | None:
    """Return None if nothing changes. A user's taint with a needed key rules out the rank."""
    taints = taint.with_rank(node.spec.taints, rank)
    if taint.get_rank(taints) is not rank:
        return _build_patch(node, Rank.PREFERRED)
    if {t.identity for t in taints} == {t.identity for t in node.spec.taints}:
        return None
    body = {"spec": {"taints": msgspec.to_builtins(taints) or None}}
    return patch_if_unchanged(node, body, cause=CAUSES[rank])


def _update_histories(
    view: View, state: Memory, nodes: Sequence[Node], moment: Moment
) -> tuple[Memory, list[Publish]]:
    """Note which writes took effect, and report failed ones and taints that a user removed."""
    histories, events, failing = {}, [], set[str]()
    cooldown_s = view.settings.timing.uncordon_cooldown_s
    for node in nodes:
        rank, pool = node.rank, node.node_pool_name
        history = state.nodes.get(node.uid) or WriteHistory(rank)
        if rank is not history.rank:
            times, until = history.changed_at, history.cooldown_until
            if rank is history.sent:
                times = (*times, moment.mono)[-MAX_WRITES_PER_HOUR:]
            elif rank < history.rank and pool in ranks.list_tainted_pools(view):
                until = moment.after(cooldown_s)
                events.append(_report_removal(node, cooldown_s))
            history = WriteHistory(rank, changed_at=times, cooldown_until=until)
        elif history.attempts >= MAX_ATTEMPTS:
            if pool not in failing and pool not in state.failing:
                events.append(_report_failure(view, node))
            failing.add(pool)
        histories[node.uid] = history
    return replace(state, nodes=histories, failing=frozenset(failing)), events


def _report_removal(node: Node, cooldown_s: float) -> Publish:
    message = (
        f"a soft taint was removed from node {node.name}, so it gets none for "
        f"{format_duration(cooldown_s)}; to keep them off, annotate its pool with "
        f'{names.SOFT_TAINTS}: "false"'
    )
    return Publish(regarding=object_ref(node), reason="SoftTaintRemoved", message=message)


def _report_failure(view: View, node: Node) -> Publish:
    write = view.observation(QueryKind.WRITE, node.uid)
    cause = "its patches conflict or time out; check what else keeps updating the node"
    if write and write.problem:
        error = truncate_text(write.problem.message)
        cause = f"{error}; check admission webhooks, policies and unmoor's RBAC"
    message = f"cannot update the soft taints of node {node.name}, so unmoor may save less: {cause}"
    return Publish(
        regarding=object_ref(node), reason="FailedSoftTaint", message=message, is_warning=True
    )


def _track_costly_pods(view: View, state: Memory, running: Sequence[Disruption]) -> Memory:
    """Remember the pods, since a StatefulSet has none between a deletion and the next creation."""
    costly_pods = {}
    for command in (command for command in running if not command.stall):
        found = (*state.costly_pods.get(command.uid, ()), *ranks.list_costly_to_move(view, command))
        drained = {node.name for node in command.nodes}
        by_owner = {(p.metadata.controller or p).uid: p for p in found if p.node_name in drained}
        costly_pods[command.uid] = tuple(
            pod for uid, pod in by_owner.items() if _is_still_moving(view, uid, pod, drained)
        )
    return replace(state, costly_pods=costly_pods)


def _is_still_moving(view: View, owner_uid: str, pod: Pod, drained: set[str]) -> bool:
    """Return whether a replica is still on a drained node, unbound, or not yet created."""
    replicas = list(list_replicas(view, owner_uid))
    workload = get_workload(view, pod)
    desired = (workload.replicas if workload else None) or 1
    is_placed = all(p.node_name and p.node_name not in drained for p in replicas)
    return len(replicas) < desired or not is_placed


def _track_placements(
    view: View, state: Memory, running: Sequence[Disruption]
) -> tuple[Memory, tuple[MetricSample, ...]]:
    tracked = {expected.command: expected for expected in state.expected}
    kept = tuple(
        tracked.pop(command.name)
        if command.name in tracked
        else placement_accuracy.record_expected(view, command)
        for command in running
        if command.name in tracked or command.phase in PRE_EVICTION_PHASES
    )
    metrics = tuple(
        MetricSample("moved_pods_landed_total", {"where": str(where)}, float(n))
        for name, expected in tracked.items()
        if (finished := view.disruption(name)) and finished.phase is DisruptionPhase.SUCCEEDED
        for where, n in placement_accuracy.count_placements(view, expected).items()
    )
    return replace(state, expected=kept), metrics
