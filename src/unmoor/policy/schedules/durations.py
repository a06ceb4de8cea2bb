"""Estimates how long it takes to replace nodes.

Plans, the forecast of a rollout and the schedule of expiration all build on these times.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from math import ceil
from statistics import mean, median
from typing import NamedTuple

from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.facts import last_replica
from unmoor.drain.facts.batches import count_optional_surges, get_batch_size, goes_down
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import surge, surge_eligibility
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health.start_time import IMAGE_PULL_S
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.kinds import DISRUPTIONS, PDBS
from unmoor.model.moment import HOUR, Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.schedules.rounds import LAUNCH_S
from unmoor.policy.types import Candidate

POD_START_S = 10
"""The least time that is assumed from a pod's termination until its replacement is ready."""
NODE_DELETE_S = 2
"""Assumed time from the end of a drain until the node is gone."""
USUAL_STOP_S = 30
"""Few pods use a longer grace period in full, so only a deadline is checked against all of it."""
MAX_LAUNCH_S = HOUR
"""Longer launches are ignored as outliers."""
MAX_SAMPLED_ROUNDS = 20
"""The length of a round is the mean of at most this many, spread over the pool."""


class Limit(NamedTuple):
    """A workload of which only some ``pods`` may move at once.

    A batch needs up to ``stop_s`` until its successors exist, and ``start_s`` until they are
    available. ``surging`` of the pods do so by optional surges, which may find no room.
    """

    workload: workload_health.Workload
    pods: int
    stop_s: float
    start_s: float
    is_from_pdb: bool = False
    surging: int = 0

    @property
    def batch_s(self) -> float:
        return self.stop_s + self.start_s

    def cap_stop(self, max_stop_s: float) -> Limit:
        return self._replace(stop_s=min(self.stop_s, max_stop_s))

    def without_surges(self) -> Limit:
        """Return the limit that a deadline can rely on."""
        return self._replace(pods=self.pods - self.surging, surging=0)

    def estimate_moves_s(self, count: int) -> float:
        return ceil(count / self.pods) * self.batch_s

    def describe(self) -> str:
        return (
            f"{self.workload}, whose pods move {'one' if self.pods == 1 else self.pods} at a time"
        )


def find_limit(view: View, pod: Pod, starting: int = 0) -> Limit | None:
    """Return the limit that a PDB or a rolling update sets for the pod's workload.

    A PDB allows one more disruption for each of the ``starting`` pods, once that is ready,
    unless it replaces a released pod.
    """
    pdbs, surging = pdb_checks.get_pdbs(view, pod), count_optional_surges(view, pod)
    if starting and surging:
        starting -= surge.count_marked(view, deployments.get_deployment(view, pod)).released
    allowed = [max(pdb.status.disruptions_allowed + starting, 1) for pdb in pdbs]
    size = min(filter(None, [*allowed, get_batch_size(view, pod)]), default=None)
    if size is None or (workload := workload_health.get_workload(view, pod)) is None:
        return None
    limit = build_limit(view, pod, workload, size + surging)
    return limit._replace(is_from_pdb=size in allowed and not surging, surging=surging)


def find_ranking_limit(
    view: View, workload: workload_health.Workload, pods: Sequence[Pod], starting: int = 0
) -> Limit:
    """Return the limit by which workloads are compared. Pods without one are a single batch.

    Running pods may have started long ago or from a warm cache, and a slow workload that is ranked
    too low ends a rollout alone. So a start counts as halfway between the usual and the longest.
    """
    limit = find_limit(view, pods[0], starting) or build_limit(view, pods[0], workload, len(pods))
    start = workload_health.get_start_time(view, pods[0])
    doubt_s = max(start.limit_s - IMAGE_PULL_S - start.usual_s, 0)
    return limit.cap_stop(USUAL_STOP_S)._replace(start_s=limit.start_s + doubt_s / 2)


def build_limit(view: View, pod: Pod, workload: workload_health.Workload, size: int) -> Limit:
    stop_s = pod.grace_s if workload.may_await_stop else 0
    min_ready_s = floor.min_ready_s if (floor := get_floor(view, pod)) else 0
    return Limit(workload, size, stop_s, estimate_start_s(view, [pod]) + min_ready_s)


def group_ready(view: View, pods: Iterable[Pod]) -> dict[workload_health.Workload, list[Pod]]:
    """Return the pods that need a turn to move, by workload."""
    by_owner: dict[str, list[Pod]] = {}
    for pod in pods:
        if pod.is_ready and not pod.is_deleting and (owner := pod.metadata.controller):
            by_owner.setdefault(owner.uid, []).append(pod)
    by_workload: dict[workload_health.Workload, list[Pod]] = {}
    for owned in by_owner.values():
        if workload := workload_health.get_workload(view, owned[0]):
            by_workload.setdefault(workload, []).extend(owned)
    return by_workload


def count_limited(view: View, evicted: Iterable[Pod]) -> Counter[Limit]:
    """Count the ready pods of each workload that a PDB or its rolling update limits."""
    groups = group_ready(view, evicted).values()
    return Counter({limit: len(pods) for pods in groups if (limit := find_limit(view, pods[0]))})


def measure_replacements(view: View) -> tuple[float | None, str]:
    """Return the median duration of past replacements, if any, and the basis of an estimate."""
    if past := _list_past_lengths_s(view):
        return median(past), f"based on the median of {pluralize(len(past), 'past replacement')}"
    launch = format_duration(LAUNCH_S)
    return None, f"assuming {launch} for a launch, plus the grace periods and start times of pods"


def _list_past_lengths_s(view: View) -> list[float]:
    """Return how long each successful command with a replacement took."""
    lengths_s = []
    for command in view.all(DISRUPTIONS).values():
        has_succeeded = command.phase is DisruptionPhase.SUCCEEDED and not command.is_observed
        if has_succeeded and command.spec.replacements and (end := command.status.finished_at):
            starts = filter(None, (command.metadata.creation_timestamp, command.status.started_at))
            lengths_s.append((end - min(starts, default=end)).total_seconds())
    return [length_s for length_s in lengths_s if length_s > 0]


def estimate_round_s(
    view: View,
    moment: Moment,
    nodes: Sequence[Candidate],
    at_once: int,
    measured_s: float | None,
    *,
    sample_of: int = 0,
) -> float:
    """Return how long it takes to replace ``at_once`` of these nodes, as a plan would count it.

    With ``sample_of``, they stand for that many nodes, and may be fewer than one round.
    """
    nodes = [node for node in nodes if node.pods] or nodes
    step = at_once * ceil(len(nodes) / at_once / MAX_SAMPLED_ROUNDS)
    rounds = [nodes[index : index + at_once] for index in range(0, len(nodes), step)]
    if measured_s is None:
        return mean(_estimate_replacement_s(view, moment, r, at_once, sample_of) for r in rounds)
    # Past commands may have moved only pods that start faster than these, or all at once.
    moves_s = []
    for members in rounds:
        pods = [pod for member in members for pod in member.pods]
        limited = _count_limited_in_round(view, members, at_once, sample_of)
        moves_s.append(estimate_start_s(view, pods) + _estimate_queue_s(view, pods, limited))
    return max(measured_s, mean(moves_s))


def _count_limited_in_round(
    view: View, nodes: Sequence[Candidate], at_once: int, sample_of: int
) -> Counter[Limit]:
    counts = count_limited(view, (pod for member in nodes for pod in member.pods))
    for limit, used in counts.items():
        total = limit.workload.replicas or used
        counts[limit] = _scale_to_round(used, total, len(nodes), at_once, sample_of)
    return counts


def _scale_to_round(used: int, total: int, nodes: int, at_once: int, sample_of: int) -> int:
    """Return how many of ``total`` pods a round moves, if its sampled ``nodes`` have ``used``."""
    # A sample alone would overrate a small workload, and the total one that spans several pools.
    per_node = min(used / nodes, total / max(sample_of, 1))
    return max(used, round(per_node * min(at_once, sample_of)))


def _estimate_replacement_s(
    view: View, moment: Moment, nodes: Sequence[Candidate], at_once: int, sample_of: int
) -> int:
    evicted = [pod for member in nodes for pod in member.pods]
    grace_s = [get_effective_grace_s(view, moment, c.node, pod) for c in nodes for pod in c.pods]
    uses, surging = list[tuple[int, int]](), count_pdb_surges(view, evicted)
    for pdb, used in count_pdb_use(view, evicted):
        in_round = _scale_to_round(used, pdb.status.current_healthy, len(nodes), at_once, sample_of)
        uses.append((in_round, pdb.status.disruptions_allowed + surging[pdb.key]))
    limited = _count_limited_in_round(view, nodes, at_once, sample_of)
    wait_s = estimate_replica_wait_s(view, moment, [c.node.name for c in nodes], evicted, limited)
    delay_s = view.settings.timing.cordon_propagation_delay_s
    return ceil(
        add_launch_s(delay_s, is_at_once=get_mode(view.identity).karpenter_launches)
    ) + estimate_drain_s(view, grace_s, uses, evicted, wait_s)


def add_launch_s(
    validation_delay_s: float, launch_s: float = LAUNCH_S, *, is_at_once: bool
) -> float:
    """Return the time from the cordon until the drain. A launch at once overlaps the delay."""
    return max(validation_delay_s, launch_s) if is_at_once else validation_delay_s + launch_s


def measure_launch_s(view: View, pool_name: str) -> float:
    """Return the time from the cordon until the drain, judging by the pool's past launches."""
    claims = view.present_node_claims(pool_name)
    ready = ((claim.created_at, claim.since(CLAIM_INITIALIZED)) for claim in claims)
    launches_s = [(at - since).total_seconds() for since, at in ready if at and at > since]
    return add_launch_s(
        view.settings.timing.cordon_propagation_delay_s,
        median([s for s in launches_s if s <= MAX_LAUNCH_S] or [LAUNCH_S]),
        is_at_once=get_mode(view.identity).karpenter_launches,
    )


def count_pdb_use(view: View, evicted: Iterable[Pod]) -> list[tuple[PodDisruptionBudget, int]]:
    """Return each PDB with the number of disruptions that these evictions take from it."""
    used = Counter(pdb.key for pod in evicted for pdb in pdb_checks.get_consumed_pdbs(view, pod))
    return [(view.all(PDBS)[key], times) for key, times in sorted(used.items())]


def count_pdb_surges(view: View, evicted: Iterable[Pod]) -> Counter[Key]:
    """Return for each PDB how many more of these pods move at once by optional surges."""
    by_owner = {pod.metadata.controller: pod for pod in evicted if pod.is_ready}
    surging = Counter[Key]()
    for pod in by_owner.values():
        for pdb in pdb_checks.get_pdbs(view, pod):
            surging[pdb.key] += count_optional_surges(view, pod)
    return surging


def estimate_drain_s(
    view: View,
    grace_s: Sequence[float],
    uses: Iterable[tuple[int, int]],
    evicted: Iterable[Pod],
    wait_s: float,
) -> int:
    """Estimate how long a drain takes. ``uses`` has what it takes of each budget, and its limit.

    Pods are assumed to use their full grace period. If a PDB makes the drain evict in batches, each
    batch adds the time for a pod to start. Meanwhile, other pods wait for up to ``wait_s``.
    """
    batches = max((ceil(used / max(allowed, 1)) for used, allowed in uses), default=1)
    start_s = estimate_start_s(view, evicted)
    drain_s = max(grace_s) + max(batches * start_s, wait_s + start_s) if grace_s else 0
    drain_s = max(drain_s, view.settings.timing.cordon_propagation_delay_s) + NODE_DELETE_S
    return ceil(view.settings.load_balancer_wait_s + drain_s)


def estimate_replica_wait_s(
    view: View,
    moment: Moment,
    nodes: Sequence[str],
    evicted: Iterable[Pod],
    limited: Counter[Limit],
) -> int:
    """Estimate how long a voluntary drain puts off its last eviction, other than for a PDB.

    The last ready replica of a workload waits for the replacement of another one. If no other
    replica is ready now, that wait is assumed to time out.
    """
    by_uid = {pod.uid: pod for pod in evicted}
    waits_s = [_estimate_queue_s(view, [*by_uid.values()], limited)]
    for uid in sorted(
        last_replica.predict_kept_pods(view, nodes, by_uid.values(), moment) & by_uid.keys()
    ):
        pod = by_uid[uid]
        workload = last_replica.get_protected_workload(view, pod)
        start = workload_health.get_start_time(view, pod)
        wait_s = workload_health.get_timeout_s(view, LAST_REPLICA_WAIT, start.limit_s)
        if workload and any(other.uid != uid for other in workload.list_serving(view)):
            stop_s = pod.grace_s if workload.may_await_stop else 0
            wait_s = min(wait_s, max(start.usual_s, POD_START_S) + stop_s)
        waits_s.append(wait_s)
    return ceil(max(waits_s))


def _estimate_queue_s(view: View, evicted: Sequence[Pod], limited: Counter[Limit]) -> float:
    """Estimate the longest wait for the earlier batches of a workload, or for a node's surges."""
    waits_s = [
        (ceil(count / limit.pods) - 1) * limit.batch_s
        for limit, count in limited.items()
        if not limit.is_from_pdb
    ]
    waiting = {pod.node_name for pod in evicted if goes_down(view, pod)}
    neighbours = (pod for pod in evicted if pod.node_name in waiting)
    if surging := [pod for pod in neighbours if surge_eligibility.will_surge(view, pod)]:
        waits_s.append(estimate_start_s(view, surging))
    return max(waits_s, default=0.0)


def estimate_start_s(view: View, evicted: Iterable[Pod]) -> float:
    """Estimate how long the slowest of these pods needs until its successor is ready."""
    by_owner = {owner.uid: pod for pod in evicted if (owner := pod.metadata.controller)}
    starts = (workload_health.get_start_time(view, pod).usual_s for pod in by_owner.values())
    return max([POD_START_S, *starts])


def get_effective_grace_s(view: View, moment: Moment, node: Node, pod: Pod) -> float:
    """Return the pod's grace period, capped by the deadline of a drain that begins now."""
    deadline_s = drain_deadline.get_allowed_duration_s(view, node, moment)
    return pod.grace_s if deadline_s is None else min(pod.grace_s, max(deadline_s, 0))
