"""Decides whether the pod that replaces an evicted one would become ready."""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from unmoor.drain.workloads.workload_health import injected_containers
from unmoor.drain.workloads.workload_health.image_pulls import ImagePulls
from unmoor.drain.workloads.workload_health.pod_status import (
    CONFIG_ERROR,
    MIN_FAILING_S,
    describe_failure,
    get_start_error,
    has_failed_late,
    has_new_error,
    keeps_crashing,
)
from unmoor.drain.workloads.workload_health.refusals import (
    describe_refusal,
    find_waiting_for_quota,
    frees_quota,
    get_quota_refusal,
    is_refused,
)
from unmoor.drain.workloads.workload_health.replicas import Workload, list_replicas
from unmoor.drain.workloads.workload_health.start_time import (
    MAX_START_S,
    get_start_limit_s,
    get_start_time,
)
from unmoor.drain.workloads.workload_health.stuck_nodes import StuckNodes
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PULL_ERRORS
from unmoor.model.core.quota import QuotaRefusal
from unmoor.model.core.workload import REVISION_HASH, ReplicaSet, StatefulSet
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


class StartFailure(NamedTuple):
    """Why a pod's successor would not start. Without a ``remedy``, the workload is at fault.

    ``pull_node`` names the node on which another pod cannot pull the same image.
    """

    cause: str
    remedy: str = ""
    pull_node: str = ""


@memoize(key=by_identity)
def is_starting(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether an unready pod can be expected to become ready by itself."""
    if pod.is_ready or pod.is_deleting or pod.is_terminal or get_start_error(pod):
        return False
    since = pod.status.start_time or pod.metadata.creation_timestamp
    # Reading the start time visits every sibling, so the bounds are tried first.
    is_young = moment.is_recent(since, MIN_FAILING_S) or (
        moment.is_recent(since, MAX_START_S)
        and moment.is_recent(since, get_start_time(view, pod).limit_s)
    )
    return is_young and not _shows_start_failure(view, pod, moment)


def _shows_start_failure(view: View, pod: Pod, moment: Moment) -> bool:
    """The search visits every unready sibling, so the pods of a ReplicaSet share its result."""
    if not isinstance(owner := get_owner(view, pod), ReplicaSet):
        return bool(find_start_failure(view, pod, moment))
    node = view.node(pod.node_name)
    arch = node.metadata.labels.get(names.ARCH) if node else None
    return _shows_shared_failure(view, pod, moment, (owner.uid, arch, keeps_crashing(pod, moment)))


@memoize(key=lambda _pod, moment, group: (moment, group))
def _shows_shared_failure(view: View, pod: Pod, moment: Moment, _group: Hashable) -> bool:
    return bool(find_start_failure(view, pod, moment))


def count_broken(view: View, owner_uid: str, moment: Moment) -> int:
    """Count an owner's replicas that are neither ready nor starting, including missing ones."""
    pods = list_replicas(view, owner_uid)
    owner = get_owner(view, pods[0]) if pods else None
    replicas = owner.spec.desired if isinstance(owner, ReplicaSet | StatefulSet) else len(pods)
    working = sum(pod.is_ready or is_starting(view, pod, moment) for pod in pods)
    return max(replicas - working, 0)


def find_start_failure(view: View, pod: Pod, moment: Moment) -> str | None:
    """Return what shows that the pod's successor would not become ready."""
    failure = StartFailures(view, moment).find(pod)
    return failure.cause if failure else None


class StartFailures:
    """Finds the start failures of many pods in one view, and shares the work between them."""

    def __init__(self, view: View, moment: Moment) -> None:
        self._view = view
        self._moment = moment
        self._nodes = StuckNodes(view, moment)
        self._pulls = ImagePulls(view, moment)

    def find(self, pod: Pod, *, only_lasting: bool = False) -> StartFailure | None:
        """Return what shows that the pod's successor would not become ready.

        Except for its images and quotas, only the pod's direct owner is read. If a Deployment's
        rollout is stuck, the old ReplicaSet still replaces its own pods.
        """
        view = self._view
        moment = self._moment
        owner = pod.metadata.controller
        if owner is None or pod.is_daemon_or_static or pod.runs_to_completion:
            return None
        if refusal := _find_refusal(view, pod, moment):
            return refusal
        suspects = (
            *view.unready_pods_owned_by(owner.uid),
            *view.restarted_pods_owned_by(owner.uid),
        )
        counted = [p for p in suspects if not (only_lasting and has_new_error(p, moment))]
        if keeps_crashing(pod, moment):
            # A successor that is ready between its crashes would be no worse than this pod.
            counted = [p for p in counted if not p.is_ready]
        if failure := _find_earlier_ordinal(view, pod, counted, moment):
            return failure
        if failure := self._find_failed_sibling(pod, owner.uid, counted):
            return failure
        if failed := self._pulls.find_failed(pod):
            name = "/".join(failed.key)
            return StartFailure(
                f"pod {name} is in {get_start_error(failed)} for the same image",
                "restore the image or that pod's access to it",
                failed.node_name,
            )
        return None

    def cannot_start(self, pod: Pod) -> bool:
        """Return whether a successor would be refused, or lack its image or its configuration.

        Unlike a crash or an unready pod, that cannot be because this pod is in the way.
        """
        view = self._view
        if _find_refusal(view, pod, self._moment) or self._pulls.find_failed(pod):
            return True
        siblings = list_replicas(view, (pod.metadata.controller or pod).uid)
        newest = max(siblings, key=lambda sibling: sibling.created_at, default=pod)
        return get_start_error(newest) == CONFIG_ERROR

    def lacks_image(self, pod: Pod) -> bool:
        return self._pulls.find_failed(pod) is not None

    def awaits_earlier_ordinal(self, pod: Pod) -> bool:
        unready = self._view.unready_pods_owned_by((pod.metadata.controller or pod).uid)
        return _find_earlier_ordinal(self._view, pod, unready, self._moment) is not None

    def _find_failed_sibling(
        self, pod: Pod, owner_uid: str, suspects: Iterable[Pod]
    ) -> StartFailure | None:
        view = self._view
        moment = self._moment
        live = (p for p in suspects if not (p.is_deleting or p.is_terminal))
        if not (late := [p for p in live if describe_failure(p, MIN_FAILING_S, moment)]):
            return None
        limit_s = get_start_limit_s(view, pod)
        failures = {p.name: text for p in late if (text := describe_failure(p, limit_s, moment))}
        siblings = list_replicas(view, owner_uid)
        controller = get_owner(view, pod)
        if isinstance(controller, StatefulSet) and controller.keeps_old_revision(pod.name):
            siblings = [s for s in siblings if controller.keeps_old_revision(s.name)]
        failed = [s for s in siblings if s.name in failures and not self._nodes.is_at_fault(s)]
        working = [s for s in siblings if s.is_ready and s.name not in failures]
        if len(failed) == 1 and may_fail_for_own_volume(failed[0], working):
            return None
        found = _find_typical_failure(failed, working)
        return StartFailure(failures[found.name], _suggest_deletion(view, found)) if found else None


def _suggest_deletion(view: View, failed: Pod) -> str:
    """Return a remedy if only injected containers fail, since they may work in a new pod."""
    if not (injected := injected_containers.list_failing(view, failed)):
        return ""
    return (
        f"delete pod {'/'.join(failed.key)} in case its injected container {injected[0].name} "
        "works in a new pod, fix that container"
    )


def _find_refusal(view: View, pod: Pod, moment: Moment) -> StartFailure | None:
    owner = get_owner(view, pod)
    if isinstance(owner, StatefulSet) and is_refused(view, owner, moment):
        return StartFailure(
            f"StatefulSet {'/'.join(owner.key)} does not create the pods that it lacks",
            "fix the quota or admission error in its events, scale it down",
        )
    if not isinstance(owner, ReplicaSet) or not (cause := describe_refusal(view, owner)):
        return _find_contended_quota(view, pod)
    if (refusal := get_quota_refusal(owner)) is None:
        return StartFailure(cause)
    remedy = _describe_quota_remedy(pod, refusal)
    return None if frees_quota(view, owner, pod, moment) else StartFailure(cause, remedy)


def _find_contended_quota(view: View, pod: Pod) -> StartFailure | None:
    """Keep a single replica. A larger workload still serves when its own refusal stops a drain."""
    owner = get_owner(view, pod)
    is_single = isinstance(owner, ReplicaSet | StatefulSet) and owner.spec.desired == 1
    if not (is_single and pod.is_ready) or (found := find_waiting_for_quota(view, pod)) is None:
        return None
    other, refusal = found
    return StartFailure(
        f"ReplicaSet {'/'.join(other.key)} waits for a full quota, and could take this pod's share",
        _describe_quota_remedy(pod, refusal),
    )


def _describe_quota_remedy(pod: Pod, refusal: QuotaRefusal) -> str:
    return f"raise ResourceQuota {pod.namespace}/{refusal.quota}, free some of it"


def _find_earlier_ordinal(
    view: View, pod: Pod, suspects: Iterable[Pod], moment: Moment
) -> StartFailure | None:
    """Say which pod would keep a StatefulSet from creating this one again."""
    if not isinstance(stateful_set := get_owner(view, pod), StatefulSet):
        return None
    name = f"StatefulSet {'/'.join(stateful_set.key)}"
    for earlier in (p for p in suspects if stateful_set.creates_first(p.name, pod.name)):
        if failure := _describe_stuck_member(view, earlier, moment):
            cause = f"{failure}, and {name} creates no later pod until that one is ready"
            return StartFailure(cause, _suggest_deletion(view, earlier))
    return None


def _describe_stuck_member(view: View, pod: Pod, moment: Moment) -> str | None:
    if pod.node_name and not pod.is_deleting:
        return describe_failure(pod, get_start_limit_s(view, pod), moment)
    if moment.since_s(pod.gone_by or pod.created_at) < MIN_FAILING_S:
        return None
    state = "is stuck terminating" if pod.is_deleting else "has no node"
    return f"pod {'/'.join(pod.key)} {state}"


def may_fail_for_own_volume(failed: Pod, working: Sequence[Pod]) -> bool:
    """Return whether the pod differs from a working sibling only in its persistent data.

    A full disk or a corrupt log fails every restart of that member, and of no other.
    """
    if get_start_error(failed) in PULL_ERRORS or _may_lack_configuration(failed):
        return False
    own_claims = _get_claim_names(failed).difference(*map(_get_claim_names, working))
    return bool(own_claims) and any(_is_same_revision(failed, sibling) for sibling in working)


def _get_claim_names(pod: Pod) -> set[str]:
    sources = (volume.persistent_volume_claim for volume in pod.spec.volumes)
    return {source.claim_name for source in sources if source}


def _is_same_revision(pod: Pod, other: Pod) -> bool:
    """A custom owner may not label its revisions, so the images are compared too."""
    if pod.metadata.labels.get(REVISION_HASH) != other.metadata.labels.get(REVISION_HASH):
        return False
    return [c.image for c in pod.spec.containers] == [c.image for c in other.spec.containers]


def _find_typical_failure(failed: Sequence[Pod], working: Sequence[Pod]) -> Pod | None:
    """Return a failed pod, unless its siblings show that it is a one-off.

    A failed start is typical if most pods that were created since have failed too, counting itself.
    For a missing Secret or ConfigMap, half of them are enough. So if the newest pod works and the
    two before it crash, the older of the two is returned. A single crashing one is a one-off.
    """
    # Working pods say nothing about a failed pull, since they may have found the image in a cache.
    if pulls := [pod for pod in failed if get_start_error(pod) in PULL_ERRORS]:
        return max(pulls, key=lambda pod: pod.created_at)
    # Pods that failed long after their start count only if there are several, and most pods have.
    if len(failed) <= max(len(working), 1):
        failed = [p for p in failed if get_start_error(p) == CONFIG_ERROR or not has_failed_late(p)]
    failed_names = {pod.name for pod in failed}
    failures = 0
    successes = 0
    oldest_first = sorted((*failed, *working), key=lambda pod: pod.created_at)
    for pod in reversed(oldest_first):
        if pod.name not in failed_names:
            successes += 1
            continue
        failures += 1
        lacks_configuration = get_start_error(pod) == CONFIG_ERROR
        if failures > successes or (lacks_configuration and failures == successes):
            return pod
    return None


def is_stuck_release(view: View, pod: Pod, workload: Workload, moment: Moment) -> bool:
    """Return whether the pod is a single replica, beside which only failed revisions have pods.

    A pod that may lack a Secret, ConfigMap or volume does not count, since the old revision may
    need the same one.
    """
    if len(workload.controller_uids) == 1 or workload.desired != 1:
        return False
    others = [other for other in workload.list_pods(view) if other.uid != pod.uid]
    if any(map(_may_lack_configuration, others)):
        return False
    return bool(others) and all(_has_failed(view, other, moment) for other in others)


def _may_lack_configuration(pod: Pod) -> bool:
    # A volume that cannot be mounted leaves the pod Pending, without an error in its status.
    if error := get_start_error(pod):
        return error == CONFIG_ERROR
    return bool(pod.node_name) and pod.status.phase == "Pending"


def _has_failed(view: View, pod: Pod, moment: Moment) -> bool:
    if not pod.node_name:
        return moment.since_s(pod.created_at) >= MIN_FAILING_S
    return has_failed_to_start(view, pod, moment)


def has_failed_to_start(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a bound pod has a lasting error, or has been unready for too long."""
    failure = describe_failure(pod, get_start_limit_s(view, pod), moment)
    return bool(failure) and not has_new_error(pod, moment)
