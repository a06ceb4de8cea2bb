"""Finds the pods that stay Pending, and the workloads that stay below their floor.

A workload is also listed if its new pods are refused, or if every pod of one revision fails.
Workloads with the same cause are one problem.
"""

from collections.abc import Collection, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.analysis.diagnosis import workloads
from unmoor.analysis.diagnosis.causes import NOT_FOUND, RETRY_S
from unmoor.analysis.diagnosis.pending import PendingCauses
from unmoor.analysis.diagnosis.workloads import Readiness
from unmoor.analysis.status.schema import ProblemKind, SetupProblem, build_problem
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import REVISION_HASH, ReplicaSet, StatefulSet
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import format_names, join_limited, pluralize
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import HOUR, MINUTE, Moment
from unmoor.model.state.snapshot import View

LONG_STANDING_S = 24 * HOUR
"""A workload that has been broken for this long stays out of the headline."""
PROGRESS_DEADLINE_S = 10 * MINUTE
"""By default, Kubernetes too gives a new revision this long before it calls a rollout failed."""
MAX_DIAGNOSED_PODS = 20
"""The pods of one workload tend to fail alike, so only its oldest ones are diagnosed, and the one
that failed last.
"""


class Finding(NamedTuple):
    """One workload's symptom. ``unscheduled`` is 0 unless ``cause`` is about pods without a node.

    A Job, a DaemonSet and a bare pod have no floor, and so no ``readiness``. ``pool_refs`` has the
    pools whose failure to launch is the cause.
    """

    workload: Workload
    readiness: Readiness | None
    cause: Message
    since: datetime | None
    unscheduled: int = 0
    pool_refs: tuple[str, ...] = ()

    @property
    def ref(self) -> str:
        return workloads.format_ref(self.workload)

    def is_long_standing(self, moment: Moment) -> bool:
        return _is_long_standing(moment, self.since)

    @property
    def is_below_floor(self) -> bool:
        return self.readiness is not None and self.readiness.is_below_floor

    @property
    def ready_share(self) -> float:
        """It is 1 for a workload that has its floor."""
        readiness = self.readiness
        return readiness.ready / readiness.floor if readiness and self.is_below_floor else 1.0


class _Failure(NamedTuple):
    """The failure of a pod, or the refusal to create one. The fields are those of a Finding."""

    cause: Message
    since: datetime | None
    unscheduled: int = 0


class WorkloadCheck:
    """The pods on ``down_nodes`` are left to the problems of those nodes."""

    def __init__(
        self, view: View, moment: Moment, pending: PendingCauses, down_nodes: Collection[str]
    ) -> None:
        self._view, self._moment = view, moment
        self._pending, self._down_nodes = pending, down_nodes

    def list_findings(self) -> list[Finding]:
        """Return the findings, starting with the workloads that have lost the most."""
        suspects, refusals = self._group_suspects(), dict(self._list_refusals())
        unavailable = dict.fromkeys(self._list_unavailable())
        findings = (
            self._check(workload, suspects.get(workload, []), refusals.get(workload))
            for workload in {**suspects, **refusals, **unavailable}
        )
        return sorted(filter(None, findings), key=lambda f: (f.ready_share, -f.unscheduled))

    def _group_suspects(self) -> dict[Workload, list[Pod]]:
        view, grouped = self._view, dict[Workload, list[Pod]]()
        pods = view.all(kinds.PODS).values()
        suspects = (p for p in pods if not p.is_ready or p.is_deleting or p.restarted_containers)
        for pod in sorted(suspects, key=lambda pod: (pod.created_at, pod.key)):
            # A finished pod that is deleted still keeps a StatefulSet from recreating it.
            if pod.is_deleting or not pod.is_terminal:
                grouped.setdefault(workloads.identify_workload(view, pod), []).append(pod)
        return grouped

    def _list_refusals(self) -> Iterator[tuple[Workload, _Failure]]:
        view = self._view
        replica_sets = view.sorted(kinds.REPLICA_SETS)
        stateful_sets = view.sorted(kinds.STATEFUL_SETS)
        owners: list[ReplicaSet | StatefulSet] = [*replica_sets, *stateful_sets]
        for owner in owners:
            if cause := workloads.diagnose_owner(view, self._moment, owner):
                refusal = _Failure(cause, workloads.get_refused_since(owner))
                yield workload_health.resolve_controller(view, owner), refusal

    def _list_unavailable(self) -> Iterator[Workload]:
        """Yield the Deployments that lack pods, of which none may exist."""
        for deployment in self._view.sorted(kinds.DEPLOYMENTS):
            if deployment.status.available_replicas < deployment.spec.desired:
                revisions = self._view.replica_sets_owned_by(deployment.uid)
                if revisions:
                    yield workload_health.resolve_controller(self._view, revisions[0])

    def _check(
        self, workload: Workload, pods: list[Pod], refusal: _Failure | None
    ) -> Finding | None:
        view, moment = self._view, self._moment
        readiness = workloads.measure(view, moment, workload) if workload.controller_uids else None
        is_below = readiness is not None and readiness.is_below_floor
        live = [pod for pod in pods if pod.node_name not in self._down_nodes]
        counted = live if is_below else self._select_stuck(workload, live)
        since = workloads.get_unavailable_since(view, workload) if is_below else None
        if failures := [*self._list_failures(counted), *filter(None, [refusal])]:
            # The condition's time outlasts pods that have moved, but it does not change when
            # further pods fail.
            if not (since and readiness) or workloads.may_have_worsened(view, readiness):
                since = max(filter(None, (since, *(f.since for f in failures))), default=None)
            # An outage that has grown is explained by its new failures.
            is_old = _is_long_standing(moment, since)
            first = min(failures, key=lambda f: _is_long_standing(moment, f.since) != is_old)
            return Finding(workload, readiness, first.cause, since, first.unscheduled)
        if readiness and is_below and not since:
            warned_at = workloads.find_first_warning(view, moment, readiness, pods)
            since = warned_at or workloads.estimate_unavailable_since(pods)
        if since and live == pods and not workloads.is_recovering(view, moment, workload, since):
            return Finding(workload, readiness, workloads.explain_shortage(view, workload), since)
        return None

    def _select_stuck(self, workload: Workload, pods: Sequence[Pod]) -> list[Pod]:
        """Return the pods whose failure is a problem although their workload has its floor."""
        view, stuck = self._view, []
        is_daemon_set = workload.kind == kinds.DAEMON_SETS.kind
        ready = _list_ready_siblings(view, pods) if is_daemon_set else workload.list_serving(view)
        serving = {_get_revision(pod) for pod in ready}
        for pod in pods:
            if pod.is_gated or view.get_failed_node(pod.pinned_node):
                continue
            has_error = bool(workload_health.get_start_error(pod) or pod.restarted_containers)
            if pod.is_deleting:
                is_stuck = workload.keeps_names  # A member is not replaced while it exists.
            elif pod.status.phase == "Pending":
                is_stuck = has_error or not workloads.has_begun(pod)
            else:
                is_overdue = workload_health.get_unready_s(pod, self._moment) >= PROGRESS_DEADLINE_S
                # A DaemonSet has no floor, so only this check notices that all its pods fail.
                is_failing = (is_daemon_set or bool(serving)) and _get_revision(pod) not in serving
                is_stuck = is_failing and (has_error or is_overdue)
            if is_stuck:
                stuck.append(pod)
        return stuck

    def _list_failures(self, pods: Sequence[Pod]) -> Iterator[_Failure]:
        unscheduled = [pod for pod in pods if not (pod.node_name or pod.is_deleting)]
        bound = [pod for pod in pods if pod.node_name]
        # The larger group explains more of what is missing.
        for group in sorted((bound, unscheduled), key=len, reverse=True):
            count = len(group) if group is unscheduled else 0
            newest = sorted(group[MAX_DIAGNOSED_PODS:], key=workloads.get_failing_since)[-1:]
            for pod in (*group[:MAX_DIAGNOSED_PODS], *newest):
                if cause := self._diagnose(pod):
                    yield _Failure(cause, workloads.get_failing_since(pod), count)

    def _diagnose(self, pod: Pod) -> Message | None:
        if pod.node_name:
            return workloads.diagnose_pod(self._view, self._moment, pod)
        is_late = self._moment.since_s(pod.metadata.creation_timestamp) >= RETRY_S
        return self._pending.find(pod) if is_late else None


def _is_long_standing(moment: Moment, since: datetime | None) -> bool:
    return moment.since_s(since) >= LONG_STANDING_S


def _list_ready_siblings(view: View, pods: Sequence[Pod]) -> Iterator[Pod]:
    uids = dict.fromkeys(pod.metadata.controller.uid for pod in pods if pod.metadata.controller)
    return (pod for uid in uids for pod in view.pods_owned_by(uid) if pod.is_ready)


def _get_revision(pod: Pod) -> tuple[str, str]:
    owner = pod.metadata.controller
    return owner.uid if owner else "", pod.metadata.labels.get(REVISION_HASH, "")


def build_problems(moment: Moment, findings: Sequence[Finding]) -> Iterator[SetupProblem]:
    groups: dict[tuple[bool, str], list[Finding]] = {}
    for finding in findings:
        key = finding.cause.cause if finding.unscheduled else finding.ref
        groups.setdefault((finding.is_long_standing(moment), key), []).append(finding)
    for (is_old, _), group in groups.items():
        first = group[0]
        below = join_limited(str(f.readiness) for f in group if f.is_below_floor)
        age = f"this began {format_rounded(moment.since_s(first.since))} ago"
        detail = join_clauses(first.cause.detail, below if group[1:] else "", age if is_old else "")
        is_pending = first.unscheduled and not first.is_below_floor
        problem = build_problem(
            ProblemKind.PENDING if is_pending else ProblemKind.WORKLOAD,
            Message(_describe(group), first.cause.remedy, detail),
            (*(finding.ref for finding in group), *first.pool_refs),
        )
        yield replace(problem, is_long_standing=is_old)


def _describe(group: Sequence[Finding]) -> str:
    first, count = group[0], sum(finding.unscheduled for finding in group)
    cause, verb = first.cause.cause, "is" if count == 1 else "are"
    if not count:
        readiness = first.readiness
        if readiness and (readiness.is_below_floor or readiness.ready < (readiness.desired or 0)):
            return f"{readiness}: {cause}"
        if first.workload.kind == kinds.PODS.kind:
            return cause
        if first.workload.kind == kinds.DAEMON_SETS.kind:
            return f"pods of {first.workload} fail: {cause}"
        return f"new pods of {first.workload} do not start: {cause}"
    if group[1:]:
        names = format_names([f"{f.workload.namespace}/{f.workload.name}" for f in group])
        symptom = f"{pluralize(count, 'pod')} of {names} are Pending"
    elif first.is_below_floor:
        symptom = f"{first.readiness}, and {count:,} {verb} Pending"
    elif first.workload.kind == kinds.PODS.kind:
        symptom = f"pod {first.workload.namespace}/{first.workload.name} is Pending"
    else:
        symptom = f"{pluralize(count, 'pod')} of {first.workload} {verb} Pending"
    return f"{symptom}, {'but' if cause == NOT_FOUND else 'because'} {cause}"
