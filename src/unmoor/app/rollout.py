"""Reads the status of rollouts, waits for their end and resumes them, for ``unmoor rollout``."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from http import HTTPStatus
from math import inf
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.analysis.mistakes.unread import check_unadopted_pools
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.analysis.rollout import status
from unmoor.analysis.rollout.schema import PoolRollout, RolloutReport, RolloutState, build_report
from unmoor.analysis.status.schema import ControllerState
from unmoor.analysis.status.setup import check_crds, check_self_report, judge_controller
from unmoor.app.handover import require_pools
from unmoor.drain.deadlines import rollout_deadline
from unmoor.errors import Failure
from unmoor.kube.client import KubeApi
from unmoor.kube.request import ApiRequest
from unmoor.model import kinds, names
from unmoor.model.duration import format_rounded
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import rfc3339
from unmoor.policy.drift import rollout, shared_halt, unmarked_drift
from unmoor.policy.modes import permission
from unmoor.policy.schedules.annotation_errors import validate_annotations
from unmoor.reports.render import rollout_text
from unmoor.runtime.ports import Api, ApiError, Clock, PortError
from unmoor.snapshot.setup import get_setup
from unmoor.snapshot.types import ClusterSnapshot, NodeAutoscaler

MIN_POLL_INTERVAL_S = 5.0
MAX_POLL_INTERVAL_S = 120.0
POLL_INTERVAL_PER_READ = 5
"""A read lists the whole cluster, so the pause after it is this many times as long as it took."""
REPEAT_INTERVAL_S = 60.0
"""Unchanged progress is repeated this often, since CI systems end jobs that print nothing."""
MAX_OUTAGE_S = 600.0
"""A wait survives failed reads for this long, which covers an upgrade of the control plane."""
MAX_VERSION_BYTES = 2**16


class _VersionInfo(msgspec.Struct, rename="camel"):
    git_version: str


class StatusRequest(NamedTuple):
    """Without ``pool_names``, the request is for every pool."""

    pool_names: Sequence[str] = ()
    image: str = ""
    fails_if_blocked: bool = False


class ResumeResult(ReportStruct):
    """The result for one pool. ``halt`` says what had halted its rollout."""

    object: str
    result: Literal["resumed", "unchanged"]
    halt: str = ""


def select_pools(
    snapshot: ClusterSnapshot, pool_names: Sequence[str], *, needs_classes: bool = True
) -> list[NodePool]:
    """Raises Failure for an unknown pool, and for input that would make any rollout look done."""
    view = snapshot.store
    needed = {kinds.DISRUPTIONS.kind, *([kinds.NODE_CLASSES.kind] if needs_classes else [])}
    needed |= {kinds.served_as(kind, view.identity.api).kind for kind in ("NodePool", "NodeClaim")}
    prefixes = tuple(f"{kind.lower()}/" for kind in needed)
    gaps = [str(gap) for gap in snapshot.unread if gap.kind in needed]
    gaps += [str(g) for g in snapshot.left_out if not g.is_safe and g.object.startswith(prefixes)]
    if gaps:
        raise Failure(f"cannot tell the state of a rollout: {gaps[0]}", gaps[1:])
    pools = {p.name: p for p in view.sorted(kinds.NODE_POOLS) if p.origin is not Origin.NODE_GROUP}
    if not pools:
        raise Failure("there are no NodePools, and only their nodes drift", snapshot.warnings())
    require_pools(pools, pool_names)
    selected = [pools[name] for name in dict.fromkeys(pool_names or pools)]
    if any(_get_replacer(snapshot, pool) == status.UNMOOR for pool in selected):
        # Only the Disruptions show a halt.
        for problem in check_crds(get_setup(snapshot), tuple(pool.name for pool in selected)):
            raise Failure(f"cannot tell the state of a rollout: {problem.cause}; {problem.remedy}")
    return selected


def _get_replacer(snapshot: ClusterSnapshot, pool: NodePool) -> str:
    is_own = snapshot.controller is NodeAutoscaler.UNMOOR or permission.is_handed_over(pool)
    return status.UNMOOR if is_own else status.KARPENTER


async def with_server_version(api: KubeApi, snapshot: ClusterSnapshot) -> ClusterSnapshot:
    """Set ``server_version`` if an image depends on it. Raises Failure if it cannot be read."""
    if not any(c.spec.alias for c in snapshot.store.all(kinds.NODE_CLASSES).values()):
        return snapshot
    try:
        body = await api.send(ApiRequest(method="GET", path="/version"), MAX_VERSION_BYTES)
        info = msgspec.json.decode(body, type=_VersionInfo)
    except (PortError, msgspec.DecodeError, UnicodeError) as error:
        raise Failure(
            f"cannot read the API server's version, which decides the image of an alias ({error}): "
            "check that `kubectl version` works"
        ) from None
    return replace(snapshot, server_version=info.git_version)


def list_selector_warnings(
    snapshot: ClusterSnapshot, request: StatusRequest, report: RolloutReport
) -> tuple[str, ...]:
    """Warn of the complete rollouts whose image may have changed without being noticed yet."""
    view = snapshot.store
    complete = (view.node_pool(p.name) for p in report.pools if p.state is RolloutState.COMPLETE)
    warnings = (unmarked_drift.describe_changing_selector(view, p) for p in complete if p)
    return () if request.image else tuple(dict.fromkeys(filter(None, warnings)))


def list_ignored_controls(snapshot: ClusterSnapshot, report: RolloutReport) -> Iterator[str]:
    """Say which annotations of the reported pools have no effect on their rollouts."""
    view = snapshot.store
    listed = {found.name for found in report.pools}
    written = (pool for name, pool in snapshot.karpenter_pools.items() if name in listed)
    for mistake in check_unadopted_pools(view, written):
        yield f"{mistake.subject}: {mistake.cause}; {mistake.remedy}"
    for found in report.pools:
        if (pool := view.node_pool(found.name)) is None:
            continue
        yield from (f"{found.object}: {error.message}" for error in validate_annotations(pool))
        at = deadline.at if (deadline := rollout_deadline.read(pool)) else None
        if at and at <= snapshot.moment.wall and found.deadline is None:
            yield (
                f"{found.object}: {names.ROLLOUT_DEADLINE} is {rfc3339(at)}, which has passed and "
                "applies only to nodes that had drifted before; set a later time or a duration"
            )


def read_status(
    snapshot: ClusterSnapshot, request: StatusRequest, *, needs_classes: bool = False
) -> RolloutReport:
    """Without the node classes, nodes can be shown to be old, but not to be current."""
    view, moment = snapshot.store.freeze(), snapshot.moment
    gaps = [gap.why for gap in snapshot.unread if gap.kind == kinds.NODE_CLASSES.kind]
    controller, statuses = judge_controller(snapshot.installation, moment.wall), []
    for pool in select_pools(snapshot, request.pool_names, needs_classes=needs_classes):
        replacer = _get_replacer(snapshot, pool)
        found = status.get_status(view, moment, pool, replaced_by=replacer, image=request.image)
        if gaps and pool.is_aws and found.state is RolloutState.COMPLETE:
            found = _to_pending(found, f"the input lacks the pool's EC2NodeClass ({gaps[0]})")
        if found.state is RolloutState.COMPLETE and (
            upgrade := unmarked_drift.check_version(view, pool, snapshot.server_version)
        ):
            found = _to_pending(found, upgrade)
        is_unserved = snapshot.has_controller is False and permission.is_handed_over(pool)
        if is_unserved and found.state is RolloutState.PROGRESSING:
            found = status.mark_missing_controller(found)
        is_open = found.state in {RolloutState.PROGRESSING, RolloutState.HALTED}
        if is_open and replacer == status.UNMOOR and controller.state is ControllerState.STOPPED:
            found = status.mark_stopped_controller(view, found, controller.message)
        if is_open and replacer == status.UNMOOR:
            own = check_self_report(view, snapshot.installation, moment.wall)
            found = replace(found, waits_for=(*(p.cause for p in own), *found.waits_for))
        statuses.append(found)
    return build_report(statuses)


def _to_pending(found: PoolRollout, message: str) -> PoolRollout:
    return replace(found, state=RolloutState.PENDING, waits_for=(message,))


def _is_blocked(snapshot: ClusterSnapshot, report: RolloutReport, image: str) -> bool:
    """A change that has yet to arrive, such as the expected image, may end what blocks a pool."""
    view = snapshot.store
    unfinished = [found for found in report.pools if found.state is not RolloutState.COMPLETE]
    pools = filter(None, (view.node_pool(found.name) for found in unfinished))
    return all(found.is_blocked for found in unfinished) and not any(
        any(unmarked_drift.find_unread_changes(view, pool))
        or (image and unmarked_drift.check_image(view, pool, image))
        for pool in pools
    )


class RolloutWaiter:
    """Reads the status until the rollouts are complete or blocked, one halts, or the time is up."""

    def __init__(
        self,
        read: Callable[[], Awaitable[ClusterSnapshot]],
        clock: Clock,
        request: StatusRequest,
        show: Callable[[Iterable[str]], None],
    ) -> None:
        """``show`` receives the lines of progress."""
        self._read, self._clock, self._request, self._show = read, clock, request, show
        self._first_seen: dict[str, tuple[str, float]] = {}
        """The revision of each pool, and the monotonic time at which it was first read."""
        self._shown: dict[str, tuple[list[str], float]] = {}

    async def wait(self, timeout_s: float | None) -> tuple[ClusterSnapshot, RolloutReport]:
        """Return the last status. Raises the error of the first read, or of a lasting outage."""
        deadline = self._clock.now().mono + (inf if timeout_s is None else timeout_s)
        started_at = self._clock.now().mono
        snapshot, report = await self._poll()
        read_at = self._clock.now().mono
        was_blocked = False
        while report.state not in {RolloutState.COMPLETE, RolloutState.HALTED}:
            # The objects of one read are not from one instant, so a second read must agree.
            request = self._request
            is_blocked = request.fails_if_blocked and _is_blocked(snapshot, report, request.image)
            if is_blocked and was_blocked:
                break
            was_blocked = is_blocked
            now = self._clock.now().mono
            if now >= deadline:
                return snapshot, replace(report, timed_out=True)
            pause_s = max(MIN_POLL_INTERVAL_S, POLL_INTERVAL_PER_READ * (now - started_at))
            await self._clock.sleep(min(pause_s, MAX_POLL_INTERVAL_S, deadline - now))
            started_at = self._clock.now().mono
            try:
                async with asyncio.timeout(max(deadline - started_at, MAX_POLL_INTERVAL_S)):
                    snapshot, report = await self._poll()
                read_at = self._clock.now().mono
            except (Failure, PortError, TimeoutError) as error:
                cause = str(error) or "the API server does not respond"
                if self._clock.now().mono - read_at >= MAX_OUTAGE_S:
                    outage = format_rounded(MAX_OUTAGE_S)
                    raise Failure(f"could not read the status for {outage}: {cause}") from None
                self._show([f"warning: cannot read the status, and will try again: {cause}"])
        return snapshot, report

    async def _poll(self) -> tuple[ClusterSnapshot, RolloutReport]:
        started_at = self._clock.now().mono
        snapshot = await self._read()
        pools = read_status(snapshot, self._request, needs_classes=True).pools
        report = build_report(self._confirm(snapshot, pool, started_at) for pool in pools)
        for pool in report.pools:
            self._show_progress(pool)
        return snapshot, report

    def _confirm(
        self, snapshot: ClusterSnapshot, found: PoolRollout, started_at: float
    ) -> PoolRollout:
        """Count a pool as complete only in a read that began well after its last change."""
        revision, since = self._first_seen.get(found.name, ("", 0.0))
        if revision != found.revision or found.state is RolloutState.PENDING:
            since = self._clock.now().mono
            self._first_seen[found.name] = found.revision, since
        pool = snapshot.store.node_pool(found.name)
        if pool is None or found.state is not RolloutState.COMPLETE:
            return found
        needed_s = unmarked_drift.get_confirmation_s(snapshot.store, pool)
        if started_at - since >= needed_s:
            return found
        message = (
            f"the template must stay the same for {format_rounded(needed_s)}, in case a recent "
            "change has not been marked as drift yet"
        )
        return _to_pending(found, message)

    def _show_progress(self, pool: PoolRollout) -> None:
        lines, now = rollout_text.format_progress(pool), self._clock.now()
        previous, shown_at = self._shown.get(pool.name, ([], -inf))
        is_due = (
            pool.state is not RolloutState.COMPLETE and now.mono - shown_at >= REPEAT_INTERVAL_S
        )
        if lines == previous and not is_due:
            return
        self._shown[pool.name] = lines, now.mono
        left_s = (pool.estimated_end - now.wall).total_seconds() if pool.estimated_end else 0
        left = f"; about {format_rounded(left_s)} left" if left_s > 0 else ""
        self._show([f"{now.wall:%H:%M:%S} {lines[0]}{left}", *lines[1:]])


async def resume(
    api: Api, snapshot: ClusterSnapshot, pool: NodePool, *, dry_run: bool
) -> ResumeResult:
    """End the pool's halt, and let it pass those of the pools that change to the same image.

    The annotations name commands, so a later halt holds.
    """
    view, moment = snapshot.store, snapshot.moment
    annotations, causes = dict[str, str](), list[str]()
    if halt := rollout.find_halt(view, pool, moment):
        annotations[names.RESUME_ROLLOUT] = rollout.list_history(view, pool)[0].name
        causes.append(halt.cause)
    if shared := [*shared_halt.list_halts(view, pool, moment)]:
        known = filter(view.disruption, shared_halt.list_ignored(pool))
        annotations[names.RESUME_DESPITE] = ",".join([*known, *(c.name for _, c in shared)])
        causes += (f"{failed.name} has halted {other.display_name}" for other, failed in shared)
    if not annotations or _get_replacer(snapshot, pool) != status.UNMOOR:
        return ResumeResult(pool.display_ref, "unchanged")
    ref = kinds.object_ref(pool)
    body = {"metadata": {"annotations": annotations}}
    try:
        await api.patch(ref, body, dry_run=dry_run)
    except ApiError as error:
        is_forbidden = error.code == HTTPStatus.FORBIDDEN
        remedy = f": you need patch on {ref.kind.lower()}s.karpenter.sh" if is_forbidden else ""
        raise Failure(f"cannot change {pool.display_ref} ({error.message}){remedy}") from None
    return ResumeResult(pool.display_ref, "resumed", "; ".join(causes))
