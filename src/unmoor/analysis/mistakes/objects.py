"""Searches every object for mistakes, and reports each one where it has to be corrected.

Nodes inherit the keys of their pool's template, and pods those of their workload's.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any

from unmoor.analysis.mistakes import config_maps, unread, values
from unmoor.analysis.mistakes.types import MINOR_RULES, Mistake
from unmoor.drain.pods import get_top_owner
from unmoor.model import key_mistakes, keys, kinds, names, spelling
from unmoor.model.core.meta import Object
from unmoor.model.core.workload import CronJob, PodTemplate
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.key_mistakes import IgnoredKey, KeyLocation, list_locations
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import order
from unmoor.policy.schedules import pod_windows

MAX_DESCRIBED = 10
_KINDS = {**kinds.for_api(KarpenterApi.V1), kinds.CRON_JOBS.kind: kinds.CRON_JOBS}
_SCOPES = ("Namespace", "EC2NodeClass", "ConfigMap")
"""The kinds whose annotations could be expected to apply to pods or nodes."""
_SKIPPED = (*keys.POOL, *keys.NODE, *keys.CLAIM, *keys.POD, *keys.WORKLOAD, "Instance")


def list_mistakes(view: View) -> list[Mistake]:
    """Return the mistakes, starting with those that freeze a pool or void a protection."""
    checks = (
        config_maps.check_settings,
        _check_pools,
        _check_order,
        _check_nodes,
        _check_workloads,
        _check_others,
    )
    mistakes = dict.fromkeys(mistake for check in checks for mistake in check(view))
    return sorted(mistakes, key=lambda mistake: mistake.rule in MINOR_RULES)


def describe_mistakes(view: View) -> tuple[str, ...]:
    """Return the first mistakes as warnings, for a plan or an adoption."""
    mistakes = list_mistakes(view)
    lines = tuple(map(str, mistakes[:MAX_DESCRIBED]))
    if omitted := len(mistakes) - len(lines):
        return (*lines, f"`unmoor check --all` lists these mistakes and {omitted:,} more")
    return lines


def _check(
    view: View, subject: str, locations: list[KeyLocation], related: Iterable[KeyLocation] = ()
) -> Iterator[tuple[str, Mistake]]:
    """Yield each mistake with its key. The first location is that of the object itself."""
    for ignored in key_mistakes.find_ignored_keys(subject, locations, related):
        rule = _choose_rule(ignored, locations[0].kind)
        cause = f"{ignored.error.field}: {ignored.error.problem}"
        yield ignored.key, Mistake(rule, subject, cause, ignored.error.remedy)
    for location, key, value in key_mistakes.list_effective(locations):
        yield from ((key, found) for found in unread.check_key(view.identity, subject, key))
        for check in (values.check_value, values.check_windows):
            yield from ((key, found) for found in check(subject, location.kind, key, value))


def _check_order(view: View) -> Iterator[Mistake]:
    for pool in view.sorted(kinds.NODE_POOLS):
        if found := order.check_annotation(view, pool):
            yield Mistake("rollout-order-invalid", pool.display_ref, found.cause, found.remedy)


def _choose_rule(ignored: IgnoredKey, kind: str) -> str:
    intended = ignored.intended
    if intended and intended.key in {names.RESTART_COST, names.DISRUPTION_COST}:
        return "restart-cost-invalid"
    if (
        not (intended and intended.is_safeguard)
        or spelling.fold(ignored.error.value) == names.FALSE
    ):
        return "key-ignored"
    return "provisioner-annotation" if kind in keys.POOL else "protection-ignored"


def _accepts_any_value(pool: NodePool | None, key: str, mistake: Mistake) -> bool:
    """Outside a NodePool, ``do-not-disrupt`` protects a node whatever its value."""
    is_value = (key, mistake.rule) == (names.DO_NOT_DISRUPT, "do-not-disrupt-invalid")
    return is_value and (pool is None or pool.origin is not Origin.NODE_POOL)


def _check_pools(view: View) -> Iterator[Mistake]:
    nodes = view.sorted(kinds.NODES)
    for pool in view.sorted(kinds.NODE_POOLS):
        found = _check(view, pool.display_ref, key_mistakes.list_pool_locations(pool))
        kept = (mistake for key, mistake in found if not _accepts_any_value(pool, key, mistake))
        for mistake in chain(values.check_pool(pool), kept):
            yield mistake._replace(
                nodes=tuple(n.name for n in nodes if n.node_pool_name == pool.name)
            )
        yield from unread.check_grace_period(view, pool)


def _check_nodes(view: View) -> Iterator[Mistake]:
    for node in view.sorted(kinds.NODES):
        pool, claim = view.node_pool(node.node_pool_name), view.node_claim_for_node(node)
        related = key_mistakes.list_pool_locations(pool) if pool else []
        inherited = {pair for at in related if at.kind in keys.NODE for pair in at.values.items()}
        own = [
            *list_locations("Node", node.metadata),
            key_mistakes.locate_taints("spec.taints", node.spec.taints),
        ]
        found = list(_check(view, f"node/{node.name}", _without(own, inherited), related))
        if claim is not None:
            inherited.update(pair for at in own for pair in at.values.items())
            # A user may have changed a value on the node after it was copied from the claim.
            inherited.update(
                pair
                for pair in claim.metadata.annotations.items()
                if pair[0] in node.metadata.annotations
            )
            locations = _without(list_locations("NodeClaim", claim.metadata), inherited)
            found += _check(view, str(kinds.object_ref(claim)), locations, related)
        for key, mistake in found:
            if not _accepts_any_value(pool, key, mistake):
                yield mistake._replace(nodes=(node.name,))


def _without(locations: list[KeyLocation], inherited: set[tuple[str, str]]) -> list[KeyLocation]:
    return [
        at._replace(values=dict(p for p in at.values.items() if p not in inherited))
        for at in locations
    ]


def _check_workloads(view: View) -> Iterator[Mistake]:
    locations: dict[str, list[KeyLocation]] = {}
    nodes: dict[str, set[str]] = {}
    for kind in keys.WORKLOAD:
        for workload in view.sorted(_KINDS[kind]):
            # A ReplicaSet keeps what was once on its Deployment, and a Job outlives its template.
            owner = workload.metadata.controller
            if kind == "ReplicaSet" and owner:
                continue
            if kind != "Job" or not workload.is_finished:
                top_kind, name = (
                    (owner.qualified_kind, owner.name) if owner else (kind, workload.name)
                )
                subject = f"{top_kind.lower()}/{workload.namespace}/{name}"
                locations.setdefault(subject, []).extend(_list_workload_locations(kind, workload))
    pods = (pod for pod in view.all(kinds.PODS).values() if _has_keys(pod) and not pod.is_terminal)
    for pod in sorted(pods, key=lambda pod: pod.key):
        kind, name = get_top_owner(view, pod)
        subject = f"{kind.lower()}/{name}"
        path = "metadata" if kind in keys.POD else "its pods' metadata"
        locations.setdefault(subject, []).extend(list_locations("Pod", pod.metadata, path))
        nodes.setdefault(subject, set()).add(pod.node_name)
    for subject, listed in locations.items():
        first: dict[tuple[str, str], Mistake] = {}
        for key, mistake in _check(view, subject, listed):
            first.setdefault((key, mistake.rule), mistake)
        yield from (m._replace(nodes=tuple(sorted(nodes.get(subject, ())))) for m in first.values())


def _list_workload_locations(kind: str, workload: Any) -> Iterator[KeyLocation]:
    own = list_locations(kind, workload.metadata)
    if kind in {"ReplicaSet", "StatefulSet", "Job"}:
        # The rule surge-impossible explains why moving the annotation would not help.
        own = _without(own, {(names.SURGE, workload.metadata.annotations.get(names.SURGE))})
    yield from own
    spec, path = workload.spec, "spec"
    if isinstance(workload, CronJob):
        spec, path = workload.spec.job_template.spec, "spec.jobTemplate.spec"
    if isinstance(spec.template, PodTemplate):
        yield from list_locations("Pod", spec.template.metadata, f"{path}.template.metadata")


def _check_others(view: View) -> Iterator[Mistake]:
    for kind, resource in _KINDS.items():
        objects = () if kind in _SKIPPED else filter(_has_keys, view.all(resource).values())
        for obj in sorted(objects, key=lambda obj: obj.key):
            for key, mistake in _check(
                view, str(kinds.object_ref(obj)), list_locations(kind, obj.metadata)
            ):
                # Kustomize and many charts copy a workload's annotations to its Service and PDB.
                if kind == kinds.NAMESPACES.kind and mistake.rule == "window-invalid":
                    yield mistake._replace(nodes=_list_covered_nodes(view, obj))
                elif kind in _SCOPES:
                    yield mistake
                elif names.label_domain(key) != names.KARPENTER_GROUP:
                    yield mistake._replace(rule="key-ignored")


def _list_covered_nodes(view: View, namespace: Object) -> tuple[str, ...]:
    """Name the nodes of the pods that have this namespace's windows."""
    sources = filter(None, (pod_windows.get_source(view, p) for p in view.all(kinds.PODS).values()))
    covered = (source.pod for source in sources if source.ref == kinds.object_ref(namespace))
    return tuple(sorted({pod.node_name for pod in covered if pod.node_name}))


def _has_keys(obj: Object) -> bool:
    return any(map(key_mistakes.is_relevant, chain(obj.metadata.annotations, obj.metadata.labels)))
