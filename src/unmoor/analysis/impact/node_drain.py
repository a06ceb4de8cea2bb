"""Simulates ``kubectl drain`` for the pods of one node, with or without the eviction webhook.

kubectl requests all evictions at once, and repeats each refused one. The webhook applies
``drain.table``, and the Eviction API then checks the PDBs. Pods that share no workload, PDB or gang
cannot hold each other, so each group is drained by itself, from the same state of the cluster.
"""

from collections.abc import Hashable, Iterator, Sequence
from math import ceil, inf
from typing import NamedTuple

from unmoor.analysis.impact import timing
from unmoor.analysis.impact.controllers import Controllers, DrainScenario
from unmoor.drain import decision
from unmoor.drain.clients import client_waits
from unmoor.drain.clients.drainers import Drainer
from unmoor.drain.clients.waits import Wait
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability, patience
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import surge, surge_start
from unmoor.drain.table import MoveAction, Row
from unmoor.drain.webhook import answer
from unmoor.drain.workloads import deployments, pod_groups, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.memo import memoize
from unmoor.model.message import Message
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.steps.verdict import Reason

IDLE_STEP_S = 1 * MINUTE
MAX_WAIT_S = 24 * HOUR
"""A drain that evicts no pod for this long counts as blocked."""
_EVICT = PodMove(Row.UNPROTECTED, MoveAction.EVICT)
_READ_PREFIXES = ("unmoor.dev/", "karpenter.sh/")
"""Other annotations often differ between replicas, and the table reads none of them."""


class PodFate(NamedTuple):
    """What became of a pod, and the table's last decision on it.

    ``ready_after`` counts the ready pods of its workload just after its eviction. With a ``hold``,
    it was never evicted.
    """

    pod: Pod
    move: PodMove = _EVICT
    gone_s: float = inf
    ready_after: int = 0
    has_surged: bool = False
    hold: Message | None = None
    is_held_by_pdb: bool = False


def group_pods(view: View, pods: Sequence[Pod]) -> list[list[Pod]]:
    """Group the pods whose evictions can depend on each other."""
    groups: list[tuple[set[Hashable], list[Pod]]] = []
    for pod in pods:
        links, members = set(_list_links(view, pod)), [pod]
        for group in [group for group in groups if not links.isdisjoint(group[0])]:
            groups.remove(group)
            links, members = links | group[0], group[1] + members
        groups.append((links, members))
    return [members for _, members in groups]


def _list_links(view: View, pod: Pod) -> Iterator[Hashable]:
    for dependent in filter(None, (pod, get_owner(view, pod))):
        yield from (owner.uid for owner in dependent.metadata.owner_references)
    yield from (pdb.uid for pdb in pdb_checks.get_pdbs(view, pod))
    if gang := pod_groups.get_gang(view, pod):
        yield gang
    if workload := workload_health.get_workload(view, pod):
        for partner in workload_health.list_partners(view, workload):
            yield from partner.controller_uids


def get_workload(view: View, pod: Pod) -> Workload | None:
    """Return the pod's workload, even if a drain that is under way has released the pod."""
    floor = get_workload_floor(view, pod) if pod.is_released else None
    return floor.workload if floor else workload_health.get_workload(view, pod)


@memoize(key=lambda pod: (pod.metadata.controller or pod).uid)
def count_ready(view: View, pod: Pod) -> int:
    """Count the ready pods of the pod's workload or Job."""
    if workload := get_workload(view, pod):
        return workload.count_serving(view) + sum(p.is_ready for p in _list_released(view, pod))
    owner = pod.metadata.controller
    return workload_health.count_ready(view, owner.uid) if owner else int(pod.is_ready)


def _list_released(view: View, pod: Pod) -> list[Pod]:
    """Return the released pods of the pod's ReplicaSet, which may include the pod."""
    owner = surge.find_adopter(view, pod) if pod.is_released else get_owner(view, pod)
    if isinstance(owner, ReplicaSet):
        return surge.list_released_from(view, owner)
    return [pod] if pod.is_released else []


class GroupDrainer:
    """Drains groups of pods. Equal replicas of a healthy workload are drained only once."""

    def __init__(self) -> None:
        self._known: dict[Hashable, list[PodFate]] = {}

    def drain(self, scenario: DrainScenario, pods: Sequence[Pod]) -> tuple[list[PodFate], ...]:
        """Return the fates without and with the webhook. The projection is as before afterwards."""
        keys = tuple(_build_sharing_key(scenario, pod) for pod in pods)
        is_shared = all(keys) and scenario.drainer is Drainer.CORDON
        shared = (keys, scenario.launch_s) if is_shared else None
        return tuple(self._drain(scenario, pods, shared, has_webhook=has) for has in (False, True))

    def _drain(
        self, scenario: DrainScenario, pods: Sequence[Pod], key: Hashable, *, has_webhook: bool
    ) -> list[PodFate]:
        if known := self._known.get((key, has_webhook)):
            return [fate._replace(pod=pod) for fate, pod in zip(known, pods, strict=True)]
        with scenario.view.temporarily():
            by_uid = {
                f.pod.uid: f for f in _GroupDrain(scenario, pods, has_webhook=has_webhook).run()
            }
        fates = [by_uid[pod.uid] for pod in pods]
        # The message of any other decision names its pod, and so cannot be shared.
        is_plain = all(f.hold is None and f.move.reason in {None, Reason.SURGING} for f in fates)
        if key is not None and is_plain:
            self._known[key, has_webhook] = [fate._replace(move=_EVICT) for fate in fates]
        return fates


def _build_sharing_key(scenario: DrainScenario, pod: Pod) -> Hashable:
    """Return a key that is equal for replicas whose drains are alike, or None if unsure."""
    view, owner, placement = (
        scenario.view,
        get_owner(scenario.view, pod),
        scenario.placements[pod.uid],
    )
    if not isinstance(owner, ReplicaSet) or placement.unplaced or pod_groups.get_gang(view, pod):
        return None
    if not scenario.successors.has_all_replicas(pod):
        return None
    return (
        owner.uid,
        availability.get_state(view, pod, owner.spec.min_ready_seconds, scenario.moment),
        placement._replace(node=""),
        pod.grace_s,
        *pod.metadata.labels.items(),
        *(item for item in pod.metadata.annotations.items() if item[0].startswith(_READ_PREFIXES)),
    )


class _GroupDrain:
    def __init__(self, scenario: DrainScenario, pods: Sequence[Pod], *, has_webhook: bool) -> None:
        self._scenario, self._view = scenario, scenario.view
        self._cluster = Controllers(scenario, pods)
        self._remaining = {pod.uid: pod for pod in pods}
        self._workloads = {pod.uid: get_workload(self._view, pod) for pod in pods}
        self._has_webhook = has_webhook and is_covered(scenario, pods[0])
        self._waits: dict[str, Wait] = {}
        self._ctx: MoveContext | None = None
        self._fates: list[PodFate] = []
        self._evicted_s = 0.0

    def run(self) -> list[PodFate]:
        cluster = self._cluster
        for workload in filter(None, dict.fromkeys(self._workloads.values())):
            unready = workload.list_unready(self._view)
            cluster.expect_starts([pod for pod in unready if pod.uid not in self._remaining])
        while True:
            version = self._view.version
            moves = {uid: self._attempt(uid) for uid in [*self._remaining]}
            if not self._remaining:
                return self._fates
            if (event_s := cluster.next_event_s) is not None:
                delay_s = min(max(event_s - cluster.now_s, timing.RETRY_S), IDLE_STEP_S)
            else:
                delay_s = (
                    timing.RETRY_S if self._view.version != version else self._get_idle_s(moves)
                )
            if not delay_s or cluster.now_s >= self._evicted_s + MAX_WAIT_S:
                return self._fates + [self._hold(uid, moves[uid]) for uid in self._remaining]
            cluster.advance(cluster.now_s + ceil(delay_s / timing.RETRY_S) * timing.RETRY_S)
            self._ctx = None

    def _get_context(self) -> MoveContext:
        if self._ctx is None:
            node, moment = self._scenario.node, self._cluster.moment
            self._view.record_waits(node.name, self._waits, moment)
            self._ctx = drains.build_client_context(self._view, node, moment)
        return self._ctx

    def _attempt(self, uid: str) -> PodMove:
        """Try to evict a pod, and do what the webhook does after a refusal."""
        view, cluster = self._view, self._cluster
        pod, move = cluster.get_old(uid), _EVICT
        if self._has_webhook and self._workloads[uid]:
            with view.memos.unchanged():
                move = self._decide(pod)
        deployment = deployments.get_deployment(view, pod) if move is not _EVICT else None
        if move.action is MoveAction.EVICT and not pdb_checks.is_eviction_blocked(view, pod):
            self._evict(pod, move)
        elif move.action is MoveAction.UNDO_SURGE and pod.is_released:
            cluster.restore(pod)
        elif move.action is not MoveAction.SURGE or deployment is None:
            return move
        elif surge_start.may_release(view, pod, (), cluster.moment):
            cluster.release(pod, deployment)
        self._ctx = None
        return move

    def _decide(self, pod: Pod) -> PodMove:
        ctx = self._get_context()
        move = decision.decide(ctx, pod)
        is_last = len(self._remaining) == 1 and move.action is MoveAction.EVICT
        if not is_last or pdb_checks.is_eviction_blocked(self._view, pod):
            self._waits = {**self._waits, **client_waits.record(ctx, pod, move)}
            ctx.drain = ctx.drain._replace(waits=self._waits)
        return move

    def _evict(self, pod: Pod, move: PodMove) -> None:
        original, workload = self._remaining.pop(pod.uid), self._workloads[pod.uid]
        ready = self._count_ready(workload, pod) - workload_health.is_serving(self._view, pod)
        self._evicted_s = self._cluster.now_s
        gone_s = self._evicted_s + timing.estimate_stop_s(pod, self._scenario.scope.stop_s)
        has_surged = pod.is_released and move.reason is Reason.SURGING
        self._fates.append(PodFate(original, move, gone_s, ready, has_surged))
        if self._remaining:  # After the last eviction, no count can fall any further.
            self._cluster.evict(pod)

    def _count_ready(self, workload: Workload | None, pod: Pod) -> int:
        """A released pod still serves, although its workload no longer owns it."""
        view = self._view
        if workload is None:
            return count_ready(view, pod)
        mine = (uid for uid in self._remaining if self._workloads[uid] == workload)
        pods = (pod, *map(self._cluster.get_old, mine))
        released = sum(p.is_released and workload_health.is_serving(view, p) for p in pods)
        return workload.count_serving(view) + released

    def _get_idle_s(self, moves: dict[str, PodMove]) -> float:
        """Return when to retry although nothing changes, or 0 if no wait can end any more."""
        delays = []
        for uid in self._remaining:
            pod, move = self._cluster.get_old(uid), moves[uid]
            is_pdb_final = not pod.is_released and pdb_checks.is_eviction_blocked(self._view, pod)
            if move.action is MoveAction.EVICT or is_pdb_final:
                continue
            if move.row is Row.LEAVES_LAST and not self._cluster.now_s:
                return timing.RETRY_S  # The pods of other groups are not refused in this drain.
            ctx = self._get_context()
            end = patience.get_end(ctx, pod)
            if end and not decision.get_facts(ctx, pod).has_patience_ended:
                left_s = (end - ctx.moment.wall).total_seconds()
                delays.append(min(left_s, IDLE_STEP_S) if left_s > 0 else IDLE_STEP_S)
        return min(delays, default=0.0)

    def _hold(self, uid: str, move: PodMove) -> PodFate:
        view, pod = self._view, self._cluster.get_old(uid)
        is_left_to_pdb = move.action is MoveAction.EVICT or move.reason is Reason.PDB_BLOCKED
        is_held_by_pdb = is_left_to_pdb and pdb_checks.is_eviction_blocked(view, pod)
        if is_held_by_pdb:
            hold = pdb_checks.explain_pdb_block(view, pod, pdb_checks.get_pdbs(view, pod))
        else:
            cause = answer.describe_hold(self._get_context(), pod, move)
            hold = Message(cause, answer.describe_required_change(view, pod, move))
        return PodFate(self._remaining[uid], move, hold=hold, is_held_by_pdb=is_held_by_pdb)


def is_covered(scenario: DrainScenario, pod: Pod) -> bool:
    """Return whether the API server calls the webhook, and the webhook applies the table."""
    if scenario.scope.is_manual:
        return True
    namespace = scenario.view.get(kinds.NAMESPACES, pod.namespace)
    is_left_out = namespace and namespace.metadata.labels.get(names.WEBHOOK) == names.FALSE
    return not is_left_out and scenario.drainer is not None
