"""Checks for PodDisruptionBudgets that never allow an eviction, select nothing, or overlap.

A PDB that is exhausted only while some of its pods are not ready is not reported, and neither is
one whose workload has no pods at the moment.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from math import ceil
from typing import Any

from unmoor.analysis import surge_advice
from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.drain.pdbs import pdb_advice, pdb_checks
from unmoor.drain.surges import surge_eligibility
from unmoor.model.core import label_selector
from unmoor.model.core.meta import Key
from unmoor.model.core.pdb import PodDisruptionBudget, find_scale_error
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.kinds import (
    CRON_JOBS,
    DAEMON_SETS,
    DEPLOYMENTS,
    JOBS,
    KINDS,
    PDBS,
    REPLICA_SETS,
    STATEFUL_SETS,
)
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

_AMOUNT = re.compile(r"([0-9]{1,10})(%?)")


def check_pdbs(cluster: CheckContext) -> Iterator[Finding]:
    selected: dict[Key, list[Pod]] = {}
    shared: dict[tuple[str, ...], list[Pod]] = {}
    for pod in (pod for pod in cluster.pods if not (pod.is_terminal or pod.is_deleting)):
        pdbs = cluster.ctx.candidate_cache.get_pdbs(pod)
        for pdb in pdbs:
            selected.setdefault(pdb.key, []).append(pod)
        if len(pdbs) > 1 and not pod.is_daemon_or_static:
            shared.setdefault(tuple(map(_format_name, pdbs)), []).append(pod)
    for pdb in cluster.view.sorted(PDBS):
        yield from _check_pdb(cluster, pdb, selected.get(pdb.key, []))
    for (first, *others), pods in shared.items():
        message = (
            f"it shares {pluralize(len(pods), 'pod')} ({pods[0].name}) with "
            f"{join_limited(others)}, and the Eviction API rejects pods with multiple PDBs"
        )
        fix = "delete all but one, or narrow their selectors"
        yield cluster.make_finding("pdb-overlap", first, message, fix, (p.node_name for p in pods))


def _format_name(pdb: PodDisruptionBudget) -> str:
    return f"pdb/{pdb.namespace}/{pdb.name}"


def _check_pdb(
    cluster: CheckContext, pdb: PodDisruptionBudget, pods: list[Pod]
) -> Iterator[Finding]:
    spec, name = pdb.spec, _format_name(pdb)
    nodes = [pod.node_name for pod in pods if not pod.is_daemon_or_static]
    amounts = {"minAvailable": spec.min_available, "maxUnavailable": spec.max_unavailable}
    for field, value in amounts.items():
        if value is not None and not _AMOUNT.fullmatch(str(value)):
            message = f"spec.{field} is {truncate_text(str(value))!r}"
            yield cluster.make_finding(
                "pdb-invalid", name, message, "use a count or a percentage", nodes
            )
            return
    if problem := label_selector.check_selector(spec.selector):
        yield cluster.make_finding("pdb-invalid", name, problem, "correct spec.selector", nodes)
    elif not pods and not _has_idle_workload(cluster.view, pdb):
        message = f"spec.selector matches no pod and no pod template in namespace {pdb.namespace}"
        fix = "correct the selector, or delete the PDB if its workload is gone"
        yield cluster.make_finding("pdb-selects-nothing", name, message, fix)
    elif nodes and pdb.status.disruptions_allowed <= 0:
        yield from _check_exhausted(cluster, pdb, pods, nodes)


def _has_idle_workload(view: View, pdb: PodDisruptionBudget) -> bool:
    """Check for a workload whose pods the PDB will select once it has any."""
    selector = pdb.spec.selector
    templates = _list_template_labels(view, pdb.namespace)
    return bool(pdb_advice.get_manager(pdb) or (selector and any(map(selector.matches, templates))))


def _list_template_labels(view: View, namespace: str) -> Iterator[Mapping[str, str]]:
    resources = (DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, CRON_JOBS, JOBS, REPLICA_SETS)
    for resource in resources:
        objects: Mapping[Key, Any] = view.all(resource)
        for obj in (obj for obj in objects.values() if obj.namespace == namespace):
            owner = obj.metadata.controller
            if resource is REPLICA_SETS:
                # Its labels are its template's. Those of a Deployment may be of an old revision.
                if not (owner and owner.qualified_kind == DEPLOYMENTS.kind):
                    yield obj.metadata.labels
            elif not (resource is JOBS and obj.is_finished and owner is None):
                spec = obj.spec.job_template.spec if resource is CRON_JOBS else obj.spec
                yield spec.template.metadata.labels if spec.template else {}


def _check_exhausted(
    cluster: CheckContext, pdb: PodDisruptionBudget, pods: list[Pod], nodes: list[str]
) -> Iterator[Finding]:
    spec, name = pdb.spec, _format_name(pdb)
    view = cluster.view
    replicas = max(len(pods), _count_desired_replicas(view, pods))
    ready = [pod for pod in pods if pod.is_ready and not pod.is_released]
    held = [
        pod
        for pod in ready
        if not surge_eligibility.passes_pdb(cluster.get_surge_view(pod), pod, pdb)
    ]
    if not held and (ready or any(pod.is_released for pod in pods)):
        return
    refusal = surge_advice.advise_on_pdb(view, held[0], pdb)[0] if held else ""
    if error := pdb_checks.get_sync_error(pdb, pods):
        message = f"its status cannot be computed ({error})"
        yield cluster.make_finding(
            "pdb-never-allows", name, message, pdb_checks.SYNC_ERROR_REMEDY, nodes
        )
    elif len(pods) == 1 and pdb_advice.selects_leader(view, pods[0], pdb):
        message = f"it selects only the leader {pods[0].name}, whose node stays until a switchover"
        yield cluster.make_finding("pdb-on-leader", name, message, pdb_advice.LEADER_REMEDY, nodes)
    elif replicas == 1 and _scale_amount(spec.min_available, 1) == 1:
        message = f"minAvailable is {spec.min_available}, and {pods[0].name} is its only pod"
        relaxed = "maxUnavailable=1" if _has_scale(pods) else "minAvailable=0"
        fix = f"run 2 replicas with minAvailable=1, or accept downtime with {relaxed}"
        fix = _describe_fix(view, held, pdb, fix)
        yield cluster.make_finding("pdb-single-replica", name, message + refusal, fix, nodes)
    elif diagnosis := _explain_never_allows(pdb, pods, replicas):
        message, fix = diagnosis
        fix = _describe_fix(view, held, pdb, fix)
        yield cluster.make_finding("pdb-never-allows", name, message + refusal, fix, nodes)


def _describe_fix(view: View, held: Sequence[Pod], pdb: PodDisruptionBudget, edit: str) -> str:
    """Return the remedy of the other reports, followed by the values that would do."""
    if not (held and pdb.needs_all_pods and pdb.status.expected_pods):
        return pdb_advice.through_manager(pdb, edit)
    remedy = surge_advice.describe_pdb_remedy(view, held[0], pdb)
    _, surge_option = surge_advice.advise_on_pdb(view, held[0], pdb)
    link = "without a surge" if surge_option else "for example"
    return f"{remedy}; {link}, {edit}"


def _explain_never_allows(
    pdb: PodDisruptionBudget, pods: Sequence[Pod], replicas: int
) -> tuple[str, str] | None:
    """Return why the PDB allows no eviction even when all pods are ready, and the fix."""
    min_available, max_down = pdb.spec.min_available, pdb.spec.max_unavailable
    has_scale = _has_scale(pods)
    fix = "set maxUnavailable to 1 or more" if has_scale else "set minAvailable to an integer"
    if min_available is None and max_down is None:
        return "it sets neither minAvailable nor maxUnavailable", fix
    if not isinstance(min_available, int) and all(pod.is_unmanaged for pod in pods):
        message = (
            "maxUnavailable and percentages need a replica count, but its pods have no controller"
        )
        return message, "set minAvailable to an integer"
    if max_down is not None:
        return None if _scale_amount(max_down, replicas) else (f"maxUnavailable is {max_down}", fix)
    if (needed := _scale_amount(min_available, replicas)) < replicas:
        return None
    message = (
        f"minAvailable is {min_available}, so it needs {needed} of {pluralize(replicas, 'pod')}"
    )
    return message, "lower minAvailable" + (f", or remove it and {fix}" if has_scale else "")


def _has_scale(pods: Sequence[Pod]) -> bool:
    return not (find_scale_error(pods) or all(pod.is_unmanaged for pod in pods))


def _scale_amount(value: int | str | None, replicas: int) -> int:
    """Convert a PDB's count or percentage to a number of pods, rounding up as Kubernetes does."""
    match = _AMOUNT.fullmatch(str(value))
    if match is None:
        return 0
    return ceil(int(match[1]) * replicas / 100) if match[2] else int(match[1])


def _count_desired_replicas(view: View, pods: Sequence[Pod]) -> int:
    """Sum ``spec.replicas`` of the pods' controllers, since some pods may not exist at the
    moment.
    """
    owners = {
        (owner.qualified_kind, owner.name) for pod in pods if (owner := pod.metadata.controller)
    }
    namespace = pods[0].namespace
    controllers = (view.get(KINDS[kind], name, namespace) for kind, name in owners if kind in KINDS)
    return sum(getattr(getattr(owner, "spec", None), "replicas", 0) or 0 for owner in controllers)
