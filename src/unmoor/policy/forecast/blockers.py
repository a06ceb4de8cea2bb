"""Lists the pods that keep due nodes, by workload, and says until when they do.

A node is due if repair, expiration or drift would replace it. A hold that ends soon, such as that
of a PDB whose other pod is being moved, makes no pod a blocker. A pod whose protection has given
way to a rollout's deadline stays listed until its node's turn, so that its owners are still warned.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.facts.voluntary_drain import get_draining_command
from unmoor.engine.pods import local_volumes
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.moment import MAX_TIME, add_seconds, rfc3339
from unmoor.policy import max_wait
from unmoor.policy.context import unschedulable_pods
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds, gives_way
from unmoor.policy.holds import deadline_ends, table
from unmoor.policy.holds.deadline_overrides import find_protection
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import Deadline, HoldContext
from unmoor.policy.schedules import pod_windows
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Method, Reason, describe_until

_DRAIN_RULES = table.select("pdbs", "pod-annotations")
"""The protections that a forced drain passes at its deadline."""


class BlockingPod(NamedTuple):
    """A pod that keeps its node from ``method``, with the last of the holds that protect it."""

    pod: Pod
    method: Method
    hold: Hold
    has_given_way: bool = False

    @property
    def limited_by(self) -> str:
        """The deadline that ends the hold although its cause remains, or ""."""
        if self.has_given_way or gives_way(self.hold):
            return names.ROLLOUT_DEADLINE
        return str(self.hold.evidence.get(max_wait.LIMITED_BY, ""))


def list_blockers(
    ctx: DisruptionContext, held: Iterable[NodeHolds]
) -> dict[str, list[BlockingPod]]:
    """Return the pods that keep these nodes or a running drain, by the name of their workload.

    The workloads are sorted by namespace, and their pods by the end of their holds.
    """
    found = [blocking for node in held for blocking in _list_on_node(ctx, node)]
    found += _list_in_drains(ctx)
    found.sort(key=lambda blocking: (blocking.hold.until or MAX_TIME, blocking.pod.key))
    last_holds = {blocking.pod.key: blocking for blocking in found}
    by_workload = defaultdict[str, list[BlockingPod]](list)
    for blocking in (b for b in found if last_holds[b.pod.key] is b):
        by_workload[describe_workload(ctx.view, blocking.pod)].append(blocking)
    return dict(sorted(by_workload.items(), key=lambda item: (item[1][0].pod.namespace, item[0])))


def _list_on_node(ctx: DisruptionContext, due: NodeHolds) -> Iterator[BlockingPod]:
    view, moment, cache, node = ctx.view, ctx.moment, ctx.candidate_cache, due.candidate.node
    for hold in (hold for hold in due.holds if hold.ends is not Ends.SOON):
        for pod in _list_protected_pods(ctx, node, due.method, hold):
            yield BlockingPod(pod, due.method, hold)
    if not rollout_deadline.is_enforced(view, node):
        return
    for pod in (pod for pod in cache.get_counted_pods(node.name) if not pod.is_deleting):
        if reason := find_protection(view, node, pod, moment, cache.running_work):
            cause = (
                f"the protection of pod {'/'.join(pod.key)} has ended ({names.ROLLOUT_DEADLINE})"
            )
            hold = Hold(reason, cause, "", Ends.AT_TIME, moment.wall)
            yield BlockingPod(pod, due.method, hold, has_given_way=True)


def _list_protected_pods(
    ctx: DisruptionContext, node: Node, method: Method, hold: Hold
) -> Iterable[Pod]:
    """Some holds name a PDB, a window or a volume instead of the pods that they protect."""
    view, cache = ctx.view, ctx.candidate_cache
    running = [pod for pod in cache.get_counted_pods(node.name) if not pod.is_deleting]
    match hold.reason:
        case Reason.PDB_BLOCKED:
            name = hold.evidence.get("budget")
            return (p for p in running if any("/".join(b.key) == name for b in cache.get_pdbs(p)))
        case Reason.POD_WINDOW:
            reason = HoldContext.for_pass(ctx, method).get_reason()
            sources = filter(None, (pod_windows.get_source(view, pod) for pod in running))
            return (s.pod for s in sources if not s.is_open(reason, ctx.moment.wall))
        case Reason.LOCAL_VOLUME:
            volumes = local_volumes.list_on_node(view, node)
            return (pod for local in volumes for pod in local.pods if pod.node_name)
        case Reason.PODS_UNSCHEDULABLE if ctx.simulation and "pod" not in hold.evidence:
            keys = unschedulable_pods.find_pods(ctx.simulation, node.name)
            return (pod for pod in running if pod.key in keys)
        case Reason.OTHER_DOMAIN:  # Its pods wait for another zone, which they cannot change.
            return ()
        case _ if hold.pods:
            return filter(None, map(view.all(PODS).get, hold.pods))
        case _:
            return (pod for pod in running if "/".join(pod.key) == hold.evidence.get("pod"))


def _list_in_drains(ctx: DisruptionContext) -> Iterator[BlockingPod]:
    """Yield the pods for which a drain waits, if it is stalled or has a deadline for them."""
    view, context = ctx.view, HoldContext(ctx.view, ctx.moment)
    context.lists_all = True
    for node in ctx.candidate_cache.nodes:
        command = get_draining_command(view, node)
        if command is None or command.spec.method not in EVENTUAL_METHODS:
            continue
        method, deadline = Method(command.spec.method), forced_drain.get_deadline(view, node)
        if not (deadline.at or command.stall):
            continue
        for hold in find_holds(context, context.to_candidate(node), _DRAIN_RULES):
            if hold.ends is Ends.SOON and not command.stall:
                continue
            if rollout_deadline.is_enforced(view, node) and not hold.outlasts_deadline:
                continue
            limited = deadline_ends.add_end(view, node, hold, ctx.moment)
            for pod in _list_protected_pods(ctx, node, method, hold):
                yield BlockingPod(pod, method, _add_drain_deadline(limited, pod, deadline))


def _add_drain_deadline(hold: Hold, pod: Pod, deadline: DrainDeadline) -> Hold:
    until = deadline.at and add_seconds(deadline.at, -min(pod.grace_s, deadline.max_grace_s))
    if until is None or (hold.until and hold.until <= until):
        return hold
    evidence = {max_wait.LIMITED_BY: str(Deadline.GRACE_PERIOD), **describe_until(until)}
    note = f"the wait ends by {rfc3339(until)} ({Deadline.GRACE_PERIOD})"
    return replace(hold, until=until, note=note, evidence=evidence)
