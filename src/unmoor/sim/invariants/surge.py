"""The invariants of surges. They read raw objects and share no code with the policy."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from math import inf

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.command_history import CommandHistory, evicting_command
from unmoor.sim.invariants.ground_truth import (
    GroundTruth,
    created_at,
    get_annotations,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    name_of,
    owner_uid,
    pool_name,
    uid_of,
)
from unmoor.sim.invariants.methods import is_cost_driven
from unmoor.sim.invariants.surge_evidence import FallbackEvidence
from unmoor.sim.invariants.tally import Check


def is_released(pod: JSON) -> bool:
    return names.SURGING in (pod["metadata"].get("labels") or {})


def is_release(entry: WriteRecord) -> bool:
    """Return whether the write takes a pod from its ReplicaSet."""
    if entry.old is None or not is_released(entry.obj):
        return False
    old, new = (pod["metadata"].get("labels") or {} for pod in (entry.old, entry.obj))
    return names.POD_TEMPLATE_HASH in old.keys() - new.keys()


def is_surge_patch(entry: WriteRecord) -> bool:
    """Return whether the write is a step of a surge or of its undo, and leaves the spec alone."""
    old, new = entry.old, entry.obj
    if old is None or old["spec"] != new["spec"]:
        return False
    return is_released(old) or is_released(new) or marks_surplus(entry)


def marks_surplus(entry: WriteRecord) -> bool:
    """Return whether the write makes the pod the first to be deleted, or takes that back."""
    versions = (entry.old or entry.obj, entry.obj)
    old, new = (get_annotations(pod).get(names.POD_DELETION_COST) for pod in versions)
    saved, kept = (get_annotations(pod).get(names.SURGE_DELETION_COST) for pod in versions)
    is_taken_back = saved is not None and kept is None and new in {old, saved or None}
    return is_taken_back or old != new == str(-(2**31))


def is_annotated(truth: GroundTruth, pod: JSON) -> bool:
    """Return whether the pod, its Deployment or its namespace asks for a surge."""
    owners = (rs for rs in truth.all("ReplicaSet") if uid_of(rs) == owner_uid(pod))
    namespace = truth.get("Namespace", pod["metadata"]["namespace"])
    sources = [obj for rs in owners for obj in (pod, rs, namespace) if obj is not None]
    return any(get_annotations(obj).get(names.SURGE) == names.TRUE for obj in sources)


def list_forgotten_pods(truth: GroundTruth) -> Iterator[JSON]:
    """Yield the released pods whose node no running command drains."""
    for pod in truth.all("Pod"):
        if is_released(pod) and not is_deleting(pod):
            command = evicting_command(truth, pod)
            if command is None or not is_active(command):
                yield pod


class ReadyBeforeRelease:
    """Records how many pods of a Deployment were known to be ready when one was released.

    A surge owes the Deployment no more than that, since other replicas were unready without it.
    """

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._ready_at: dict[str, float] = {}
        self._counts: dict[str, int] = {}

    def limit(self, pod: JSON, needed: int) -> int:
        return min(needed, self._counts.get(uid_of(pod), needed))

    def record(self, entry: WriteRecord) -> None:
        pod, truth = entry.obj, self._truth
        if pod.get("kind") != "Pod" or entry.old is None:
            return
        if is_serving(pod) and not is_serving(entry.old):
            self._ready_at[uid_of(pod)] = truth.time_s()
        if is_release(entry):
            owners = _list_owner_uids(pod)
            owners |= {uid_of(rs) for rs in truth.all("ReplicaSet") if owner_uid(rs) in owners}
            known_until_s = truth.time_s() - self._history.tolerances.staleness_s
            self._counts[uid_of(pod)] = 1 + sum(
                is_serving(other) and self._ready_at.get(uid_of(other), -inf) < known_until_s
                for other in truth.all("Pod")
                if uid_of(other) != uid_of(pod) and owners & _list_owner_uids(other)
            )


class TemplateResults:
    """A healthy command proves a template, which is a pool and a revision, until a newer one fails.

    A failure counts once unmoor must know of it, and for as long as its command is stored.
    """

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._proven_at: dict[tuple[str, str], datetime] = {}
        """By template: when its newest healthy command was created."""
        self._failed_since: dict[tuple[str, tuple[str, str]], float] = {}
        """By command UID and template."""

    def may_seem_proven(self, template: tuple[str, str]) -> bool:
        known_until_s = self._truth.time_s() - self._history.tolerances.staleness_s
        return template in self._proven_at and not any(
            self._failed_since.get((uid_of(command), template), inf) < known_until_s
            for command in self._truth.all("Disruption")
            if created_at(command) > self._proven_at[template]
        )

    def record(self, command: JSON) -> None:
        for pool, health in (get_status(command).get("health") or {}).items():
            template = pool, (command["spec"].get("revisions") or {}).get(pool, "")
            if health["result"] == "Healthy":
                created = created_at(command)
                self._proven_at[template] = max(created, self._proven_at.get(template, created))
            if health["result"] in {"Healthy", "Inconclusive"}:
                self._failed_since.pop((uid_of(command), template), None)
            else:
                self._failed_since.setdefault((uid_of(command), template), self._truth.time_s())


class SurgeInvariant:
    """A released pod is evicted only while its Deployment has as many ready pods without it as it
    had before, or all its replicas.

    A node that is being deleted or interrupted goes regardless, and so does a pod whose owner asks
    for that. A pod that something else took away, or a change of the replica count, is an excuse
    for as long as unmoor may not know about it. Nodes drain in parallel, so a pod that the drain of
    another node has released within that time counts too, provided that it is still ready.

    A pod without the annotation may also go if a surge has kept its node before, the node must be
    replaced, the template is proven, and its replacement runs or is refused by a quota. No pod of
    its ReplicaSet may be known to be Pending or to have restarted.

    In a pool whose single replicas surge by default, a template also counts as proven once a surge
    has failed on it, unless pods have halted its rollout. Another workload must be ready on it,
    or the node must have been drifted for ``unmoor.maxWait``. In such a pool, the replacement may
    also be unschedulable because of an anti-affinity or topology spread that counts the old pod.
    """

    name = "a-surge-keeps-its-replicas-ready"

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._disturbed_at: dict[str, float] = {}
        """By UID: when a Deployment was last scaled, or a ReplicaSet last lost a ready pod."""
        self._releases: dict[str, tuple[float, str]] = {}
        """By UID: when a pod was released, and from which ReplicaSet."""
        self._kept_nodes: set[str] = set()
        """The names of the nodes that a failed surge has kept."""
        self._templates = TemplateResults(history)
        self._halted: set[tuple[str, str]] = set()
        """The pools and revisions with which the pods of a command failed."""
        self._tried: set[tuple[str, str | None]] = set()
        """The names of the kept nodes, each with the revisions of its failed surges."""
        self._failing_since: dict[str, float] = {}
        """By UID: since when a pod has been Pending, or has had a restart."""
        self._before = ReadyBeforeRelease(history)
        self._evidence = FallbackEvidence(history)

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, truth = entry.old, self._truth
        if pod is None or not (is_released(pod) and is_serving(pod) and stops_serving(entry)):
            return
        found = self._history.voluntary_drain(pod, writer)
        if found is None or is_deleting(found[0]) or self._history.is_forced(*found):
            return
        yield Check.APPLIES
        owners = _list_owner_uids(pod)
        for deployment in (d for d in truth.all("Deployment") if uid_of(d) in owners):
            if get_annotations(deployment).get(names.SURGE) == "best-effort":
                continue
            uids = {uid_of(rs) for rs in truth.all("ReplicaSet") if owner_uid(rs) in owners}
            if self._may_fall_back(pod, deployment, uids, *found) and (
                self._is_in_the_way(pod, uids) or self._keeps_replacement_out(pod, found[0], uids)
            ):
                continue
            known_until = truth.time_s() - self._history.tolerances.staleness_s
            others = (p for p in truth.all("Pod") if self._counts(p, pod, uids, known_until))
            ready = sum(map(is_serving, others))
            desired = self._before.limit(pod, deployment["spec"].get("replicas", 1))
            changed_at = max(self._disturbed_at.get(uid, -inf) for uid in (*uids, *owners))
            if ready < desired and changed_at < known_until:
                yield f"Deployment {name_of(deployment)} has {ready} of {desired} pods ready"

    def _may_fall_back(
        self, pod: JSON, deployment: JSON, replica_sets: set[str], node: JSON, command: JSON
    ) -> bool:
        namespace = self._truth.get("Namespace", pod["metadata"]["namespace"])
        if any(obj and names.SURGE in get_annotations(obj) for obj in (pod, deployment, namespace)):
            return False
        if is_cost_driven(command) or name_of(node) not in self._kept_nodes:
            return False
        revisions = command["spec"].get("revisions") or {}
        was_tried = (name_of(node), revisions.get(pool_name(node))) in self._tried
        needs_no_canary = self._is_default(node) and self._halted.isdisjoint(revisions.items())
        if (
            needs_no_canary
            and was_tried
            and (
                self._evidence.is_overdue(node, command)
                or self._evidence.do_templates_work(replica_sets)
            )
        ):
            return True
        if revisions:
            return all(map(self._templates.may_seem_proven, revisions.items()))
        return bool(command["spec"]["method"] != "drift")

    def _is_default(self, node: JSON) -> bool:
        pool = self._truth.get("NodePool", pool_name(node))
        return pool is not None and get_annotations(pool).get(names.SURGE_SINGLE_REPLICAS) == "true"

    def _keeps_replacement_out(self, released: JSON, node: JSON, replica_sets: set[str]) -> bool:
        _, own = self._releases.get(uid_of(released), (-inf, ""))
        owners = {own} if own else replica_sets
        return self._is_default(node) and self._evidence.is_kept_out(released, owners)

    def _is_in_the_way(self, released: JSON, replica_sets: set[str]) -> bool:
        pods = [p for p in self._truth.all("Pod") if owner_uid(p) in replica_sets]
        _, own = self._releases.get(uid_of(released), (-inf, ""))
        known_until_s = self._truth.time_s() - self._history.tolerances.staleness_s
        siblings = (p for p in pods if owner_uid(p) == own and not is_deleting(p))
        if any(self._failing_since.get(uid_of(p), inf) < known_until_s for p in siblings):
            return False
        owners = (rs for rs in self._truth.all("ReplicaSet") if uid_of(rs) in replica_sets)
        conditions = (c for rs in owners for c in get_status(rs).get("conditions") or ())
        # Only the amounts in a quota's message can show that the eviction frees enough.
        is_refused = any(", limited: " in c.get("message", "") for c in conditions)
        return is_refused or any(get_status(pod).get("phase") == "Running" for pod in pods)

    def _record_start(self, pod: JSON) -> None:
        status = get_status(pod)
        has_restarted = any(s.get("restartCount") for s in status.get("containerStatuses") or ())
        is_failing = status.get("phase") == ("Running" if has_restarted else "Pending")
        if is_failing and owner_uid(pod):
            self._failing_since.setdefault(uid_of(pod), self._truth.time_s())
        else:
            self._failing_since.pop(uid_of(pod), None)

    def _record_command(self, command: JSON) -> None:
        status, revisions = get_status(command), command["spec"].get("revisions") or {}
        for name, exclusion in (status.get("leftOut") or {}).items():
            if exclusion["reason"] == "SurgeFailed":
                self._kept_nodes.add(name)
                self._tried.update((name, revision) for revision in (*revisions.values(), None))
        for pool, health in (status.get("health") or {}).items():
            if health["result"] == "PodNotReady":
                self._halted.add((pool, revisions.get(pool, "")))

    def _counts(self, other: JSON, evicted: JSON, replica_sets: set[str], since_s: float) -> bool:
        if owner_uid(other):
            return owner_uid(other) in replica_sets
        released_at, replica_set = self._releases.get(uid_of(other), (-inf, ""))
        is_elsewhere = other["spec"]["nodeName"] != evicted["spec"]["nodeName"]
        return is_elsewhere and replica_set in replica_sets and released_at >= since_s

    def record(self, entry: WriteRecord, writer: str) -> None:
        del writer
        self._before.record(entry)
        self._evidence.record(entry)
        obj, old, now_s = entry.obj, entry.old, self._truth.time_s()
        if old is None:
            return
        if obj.get("kind") == "Pod":
            self._record_start(obj)
        if obj.get("kind") == "Disruption":
            self._record_command(obj)
            self._templates.record(obj)
        elif obj.get("kind") == "Deployment" and old["spec"] != obj["spec"]:
            self._disturbed_at[uid_of(obj)] = now_s
        elif obj.get("kind") == "Pod" and is_serving(old) and stops_serving(entry):
            self._disturbed_at[owner_uid(old)] = now_s
        elif is_release(entry):
            self._releases[uid_of(obj)] = now_s, owner_uid(old)
            self._history.coverage["surges started"] += 1
        elif obj.get("kind") == "Pod" and is_released(old) and not is_released(obj):
            self._history.coverage["surges undone"] += 1


def _list_owner_uids(pod: JSON) -> set[str]:
    return {owner["uid"] for owner in pod["metadata"].get("ownerReferences") or ()}


def is_serving(pod: JSON) -> bool:
    return has_condition(pod, "Ready") and not is_deleting(pod)


def stops_serving(entry: WriteRecord) -> bool:
    return entry.type == "DELETED" or not is_serving(entry.obj)
