"""Reports the nodes with a local volume that are due for replacement, or will expire."""

from collections.abc import Iterable, Iterator, Sequence

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.drain.deadlines import forced_drain
from unmoor.engine.pods import local_volumes
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.policy import max_wait
from unmoor.policy.methods import deadlines, registry
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import EVENTUAL_METHODS, Reason, Verdict

_PROTECT = f"annotate the node with {names.DO_NOT_DISRUPT}=true"


def check_due_nodes(cluster: CheckContext) -> Iterator[Finding]:
    managed = (candidate.node for group in cluster.managed.values() for candidate in group)
    nodes = [node for node in managed if local_volumes.list_on_node(cluster.view, node)]
    for node in nodes:
        yield from _check_expiry(cluster, node)
    verdicts = [*_list_verdicts(cluster, nodes)]
    for name, verdict in deadlines.find_kept(verdicts).items():
        fix = f"follow that remedy, or {_PROTECT}"
        yield cluster.make_finding(
            "local-volume-keeps-node", f"node/{name}", verdict.message, fix, [name]
        )
    for name, verdict in _find_deadlines(verdicts).items():
        fix = f"move the data, or {_PROTECT}"
        yield cluster.make_finding(
            "local-volume-deadline", f"node/{name}", verdict.message, fix, [name]
        )


def find_limited_pods(cluster: CheckContext, nodes: Sequence[Node]) -> dict[Key, bool]:
    """Return the pods whose local volume keeps their node only until a deadline.

    The value says whether that wait has begun, so that ``local-volume-deadline`` reports it.
    """
    view = cluster.view
    limited = [
        node
        for node in nodes
        if local_volumes.list_on_node(view, node) and max_wait.get_limit_s(view, node) is not None
    ]
    due = _find_deadlines(_list_verdicts(cluster, limited))
    volumes = ((n.name, local) for n in limited for local in local_volumes.list_on_node(view, n))
    return {pod.key: name in due for name, local in volumes for pod in local.pods}


def _find_deadlines(verdicts: Iterable[Verdict]) -> dict[str, Verdict]:
    timed = (v for v in verdicts if max_wait.LIMITED_BY in v.evidence)
    return {v.subject.name: v for v in timed if v.reason is Reason.LOCAL_VOLUME}


def _check_expiry(cluster: CheckContext, node: Node) -> Iterator[Finding]:
    used = [local for local in local_volumes.list_on_node(cluster.view, node) if local.is_in_use]
    if used and (expiry := max_wait.describe_expiry(cluster.view, node)):
        why = f"claim {used[0].claim_name} has a local volume{expiry}"
        fix = "move the data before then, since no annotation prevents it"
        if not forced_drain.get_expiring_block(cluster.view, node):
            pool = node.node_pool_name
            fix += f", and set expireAfter: Never in NodePool {pool} for its new nodes"
        yield cluster.make_finding(
            "local-volume-expires", f"node/{node.name}", why, fix, [node.name]
        )


def _list_verdicts(cluster: CheckContext, nodes: Sequence[Node]) -> Iterator[Verdict]:
    ctx = FocusedContext(cluster.view, cluster.moment, nodes)
    for spec in registry.select_methods(EVENTUAL_METHODS):
        results = [
            eligibility.evaluate_node(ctx.candidate_cache, node, spec.method, spec.should_disrupt)
            for node in nodes
        ]
        if any(result.candidate for result in results):
            # Only the method's search shows that a gang or a pod without a place keeps the node.
            yield from spec.propose(ctx).verdicts
        else:
            yield from (verdict for result in results for verdict in result.verdicts)
