"""Checks for what users have asked of the scheduler, and the optional ranking would override."""

from collections.abc import Iterator, Mapping
from typing import Any

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.model import kinds, names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View
from unmoor.policy.context.node_fit import NodeFit
from unmoor.policy.modes.soft_taint_choice import is_ranked

_TURN_OFF = f'annotate the pool with {names.SOFT_TAINTS}: "auto", which taints only leaving nodes'
_TOLERATE = f"let those pods tolerate {names.LESS_PREFERRED} and {names.SOFT_TAINT}, or {_TURN_OFF}"
_WORKLOADS = (kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.JOBS, kinds.CRON_JOBS)


def check_overrides(cluster: CheckContext) -> Iterator[Finding]:
    view = cluster.view
    pools = view.sorted(kinds.NODE_POOLS)
    ranked = [pool for pool in pools if is_ranked(view, pool)]
    preferring = _find_preferring(cluster) if ranked else {}
    for pool in ranked:
        hard = taint.select_hard(pool.spec.template.spec.taints)
        lighter = [
            other.name
            for other in pools
            if other.weight < pool.weight
            and taint.select_hard(other.spec.template.spec.taints) <= hard
        ]
        weight = f"its weight of {pool.weight}, and may send new pods to the lighter pools"
        causes = (
            (weight, lighter, _TURN_OFF),
            (
                "the soft taints of others, and may send new pods to nodes with",
                _list_foreign_taints(view, pool),
                _TURN_OFF,
            ),
            (
                "the preferred affinities or the soft spread of",
                preferring.get(pool.name, ()),
                _TOLERATE,
            ),
        )
        for what, found, fix in causes:
            if found:
                message = f"the ranking of its nodes overrides {what} {format_names(sorted(found))}"
                yield cluster.make_finding("ranking-overrides", pool.display_ref, message, fix)


def _list_foreign_taints(view: View, pool: NodePool) -> set[str]:
    """Return the soft taints that mark other nodes as a last resort for this pool's pods."""
    own = pool.spec.template.spec.taints
    places = [other.spec.template.spec.taints for other in view.all(kinds.NODE_POOLS).values()]
    places += (node.spec.taints for node in view.all(kinds.NODES).values())
    return {
        f"{t.key}:{t.effect}"
        for taints in places
        if taint.select_hard(taints) <= taint.select_hard(own)
        for t in taints
        if t.effect == taint.PREFER_NO_SCHEDULE
        and not (t in own or taint.is_soft_taint(t) or t.key == names.WAITING)
    }


def _find_preferring(cluster: CheckContext) -> dict[str, set[str]]:
    """Return by pool the workloads with a preference that may run on one of its nodes."""
    nodes = (c.node for candidates in cluster.managed.values() for c in candidates)
    fit, by_pool = NodeFit(cluster.view, nodes, cluster.ctx.usage), dict[str, set[str]]()
    live = (pod for pod in cluster.pods if not (pod.is_terminal or pod.is_daemon_or_static))
    running = cluster.group_by_workload(filter(_is_overridden, live))
    samples = [(name, pods[0]) for name, pods in running.items()]
    samples += ((name, pod) for name, pod in _list_templates(cluster.view) if _is_overridden(pod))
    for name, pod in samples:
        for pool in {node.node_pool_name for node in fit.list_allowed(pod)}:
            by_pool.setdefault(pool, set()).add(name)
    return by_pool


def _list_templates(view: View) -> Iterator[tuple[str, Pod]]:
    """Yield the next pod of each workload, since one that has none now is affected too."""
    for resource in _WORKLOADS:
        objects: Mapping[Key, Any] = view.all(resource)
        for obj in objects.values():
            spec = obj.spec.job_template.spec if resource is kinds.CRON_JOBS else obj.spec
            if spec.template and not (resource is kinds.JOBS and obj.is_finished):
                name = f"{resource.kind.lower()}/{obj.namespace}/{obj.name}"
                yield name, Pod(metadata=obj.metadata, spec=spec.template.spec)


def _is_overridden(pod: Pod) -> bool:
    spec, affinity = pod.spec, pod.spec.affinity
    rules = (
        (affinity.node_affinity, affinity.pod_affinity, affinity.pod_anti_affinity)
        if affinity
        else ()
    )
    has_preference = any(rule and rule.preferred for rule in rules) or not all(
        constraint.is_hard for constraint in spec.topology_spread_constraints
    )
    ranking = (taint.LESS_PREFERRED, taint.SOFT_TAINT)
    return has_preference and not all(
        any(taint.tolerates(toleration, t) for toleration in spec.tolerations) for t in ranking
    )
