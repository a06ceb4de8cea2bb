"""The invariant that a Deployment surges if its own rolling update keeps all its replicas."""

from collections.abc import Iterator
from math import inf

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants import availability, surge
from unmoor.sim.invariants.command_history import CommandHistory, WriteInvariant
from unmoor.sim.invariants.ground_truth import (
    get_annotations,
    get_evicted_pod,
    is_serving,
    name_of,
    owner_uid,
    uid_of,
)
from unmoor.sim.invariants.tally import Check


class DefaultSurgeInvariant(WriteInvariant):
    """In a pool with ``unmoor.dev/surge-by-default``, such a Deployment of several replicas loses
    no pod to a drain unless a surge has been tried, or a deadline is near.

    It applies to healthy Deployments that have not changed during the drain, and whose pods could
    run twice. The server does not show a refused patch, so the run must rule those out.
    """

    name = "a-deployment-surges-by-default"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Pod", "ReplicaSet", "NodePool")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._changed_at: dict[str, float] = {}
        """By UID: when a pod became ready, a pool's annotation changed, or a Deployment was scaled
        or had a surge undone.
        """

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        history = self._history
        pod = entry.old if surge.is_release(entry) else get_evicted_pod(entry)
        if pod is None or history.tolerances.may_refuse_surges or not is_serving(pod):
            return
        drain = history.voluntary_drain(pod, writer)
        deployment = surge.find_deployment(self._truth, owner_uid(pod))
        if drain is None or deployment is None or not self._can_surge(pod, deployment):
            return
        node, command = drain
        pool = self._truth.node_pool_for(node)
        if pool is None or not surge.has_mark(pool, names.SURGE_BY_DEFAULT):
            return
        yield Check.APPLIES
        if surge.is_release(entry) or availability.is_wait_over(history, node, command, pod):
            return
        changed_at_s = max(self._changed_at.get(uid_of(o), -inf) for o in (pod, deployment, pool))
        if changed_at_s >= history.knowledge_cutoff_s(command):
            yield Check.UNDECIDED
        else:
            yield f"Deployment {name_of(deployment)} needs all its pods, but no surge was tried"

    def _can_surge(self, pod: JSON, deployment: JSON) -> bool:
        truth = self._truth
        replicas = deployment["spec"].get("replicas", 1)
        others = (p for p in truth.pods_of(owner_uid(pod)) if uid_of(p) != uid_of(pod))
        revisions = [rs for rs in truth.revisions_of(owner_uid(pod)) if rs["spec"].get("replicas")]
        is_healthy = len(revisions) == 1 and sum(map(is_serving, others)) == replicas - 1
        return (
            is_healthy
            and availability.get_max_unavailable(deployment) == 0
            and availability.is_protected(truth, pod)
            and not availability.tolerates_cordon(pod)
            and not surge.get_request(truth, pod, deployment)
            and not (pod["spec"].get("volumes") or pod["spec"].get("resourceClaims"))
        )

    def record(self, entry: WriteRecord, _writer: str) -> None:
        for uid in _list_changed(entry.old, entry.obj):
            self._changed_at[uid] = self._truth.time_s()


def _list_changed(old: JSON | None, new: JSON) -> Iterator[str]:
    if new["kind"] == "ReplicaSet":
        if old is None or old["spec"] != new["spec"]:
            yield owner_uid(new)
    elif old is None:
        yield uid_of(new)
    elif new["kind"] != "Pod":
        mark = names.SURGE_BY_DEFAULT
        if get_annotations(old).get(mark) != get_annotations(new).get(mark):
            yield uid_of(new)
    elif surge.is_restored(old) or surge.is_restored(new):
        yield from (owner["uid"] for owner in old["metadata"].get("ownerReferences") or ())
    elif is_serving(new) and not is_serving(old):
        yield uid_of(new)
