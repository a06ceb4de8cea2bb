"""Checks that ``unmoor status`` lists every lasting symptom, and nothing in a healthy cluster.

The symptoms are derived from the server's raw objects, and timed by this module's own samples.
The status is read only when there is something to check, since that takes as long as many steps.
"""

from collections.abc import Awaitable, Callable, Iterator
from datetime import datetime
from math import inf
from typing import NamedTuple

import msgspec

from tests.invariants.ground_truth import (
    TERMINAL_POD_PHASES,
    GroundTruth,
    controller_ref,
    get_annotations,
    get_status,
    has_condition,
    has_taint,
    is_active,
    is_deleting,
    name_of,
    pdb_selects,
    pool_name,
    uid_of,
)
from unmoor.model import names
from unmoor.model.config import settings
from unmoor.model.core.meta import JSON, OwnerReference
from unmoor.model.moment import HOUR, MINUTE
from unmoor.sim.node.pod_start import START_SECONDS

LISTS_SYMPTOMS = "status-lists-lasting-symptoms"
LISTS_NOTHING_ELSE = "status-is-quiet-when-healthy"
LASTING_S = 10 * MINUTE
SAMPLE_INTERVAL_S = 30.0
RECHECK_INTERVAL_S = 20 * MINUTE
"""A symptom that goes on, and a cluster that stays healthy, are checked again after this long."""
STARTING_S = 45.0
"""A pod or NodeClaim that is younger than this is part of an ordinary deploy or scale-up."""
AFTER_HOLD_S = 2 * MINUTE
"""Once a node's hold has expired, the status gives the controller this long to start a command."""


class ListedStatus(NamedTuple):
    """The causes of the listed problems, and each object that a problem or a hold names."""

    problems: tuple[str, ...]
    objects: frozenset[str]


class Symptom(NamedTuple):
    """The status must name one of ``objects``. A change of ``progress`` starts a new symptom."""

    description: str
    objects: tuple[str, ...]
    progress: object = None
    may_have_been_held: bool = False


class StatusChecker:
    """``read_status`` runs the report, and ``report`` records a violation of an invariant."""

    def __init__(
        self,
        truth: GroundTruth,
        read_status: Callable[[], Awaitable[ListedStatus]],
        report: Callable[[str, str], None],
    ) -> None:
        self._truth, self._read_status, self._report = truth, read_status, report
        self._sampled_at = self._found_healthy_at = -inf
        self._due_at: dict[Symptom, float] = {}
        self._unlisted: set[Symptom] = set()
        truth.tally.declare((LISTS_SYMPTOMS, LISTS_NOTHING_ELSE))

    async def sample(self) -> None:
        """Call this at least every ``SAMPLE_INTERVAL_S``. After a gap, all symptoms are new."""
        truth, now_s = self._truth, self._truth.time_s()
        if (gap_s := now_s - self._sampled_at) < SAMPLE_INTERVAL_S:
            return
        earlier = self._due_at if gap_s <= 2 * SAMPLE_INTERVAL_S else {}
        self._sampled_at = now_s
        self._due_at = {s: earlier.get(s, now_s + LASTING_S) for s in list_symptoms(truth)}
        if any(due_at <= now_s for due_at in self._due_at.values()):
            await self._check_symptoms(now_s)
        elif not self._due_at and now_s >= self._found_healthy_at + RECHECK_INTERVAL_S:
            await self._check_health(now_s)

    async def _check_symptoms(self, now_s: float) -> None:
        listed = await self._read_status()
        for symptom in [s for s, due_at in self._due_at.items() if due_at <= now_s]:
            self._due_at[symptom] = now_s + RECHECK_INTERVAL_S
            self._truth.tally.count(LISTS_SYMPTOMS)
            if not listed.objects.isdisjoint(symptom.objects):
                self._unlisted.discard(symptom)
            elif symptom.may_have_been_held and symptom not in self._unlisted:
                self._unlisted.add(symptom)
                self._due_at[symptom] = now_s + AFTER_HOLD_S
            else:
                message = f"for 10 minutes, {symptom.description}, but the status lists only"
                self._report(LISTS_SYMPTOMS, f"{message} {[*listed.problems]}")

    async def _check_health(self, now_s: float) -> None:
        if is_healthy(self._truth):
            self._found_healthy_at = now_s
            self._truth.tally.count(LISTS_NOTHING_ELSE)
            if problems := (await self._read_status()).problems:
                self._report(LISTS_NOTHING_ELSE, f"the cluster is healthy, but: {problems[0]}")


def list_symptoms(truth: GroundTruth) -> Iterator[Symptom]:
    for check in (_check_pods, _check_floors, _check_pools, _check_due_nodes, _check_settings):
        yield from check(truth)


def _format_ref(obj: JSON) -> str:
    parts = (obj["kind"].lower(), obj["metadata"].get("namespace"), name_of(obj))
    return "/".join(filter(None, parts))


def _list_owners(truth: GroundTruth, obj: JSON) -> list[JSON]:
    """Return the object and its controllers, ending with the topmost one."""
    ref, namespace = controller_ref(obj), obj["metadata"].get("namespace", "")
    is_stored = ref.get("kind") in truth.server.store.tables
    owner = truth.get(ref["kind"], ref["name"], namespace) if is_stored else None
    return [obj, *(_list_owners(truth, owner) if owner else ())]


def _get_age_s(truth: GroundTruth, timestamp: str) -> float:
    return (truth.now() - datetime.fromisoformat(timestamp)).total_seconds()


def _is_live(pod: JSON) -> bool:
    return not is_deleting(pod) and get_status(pod).get("phase") not in TERMINAL_POD_PHASES


def _check_pods(truth: GroundTruth) -> Iterator[Symptom]:
    for pod in truth.all("Pod"):
        is_pending = get_status(pod).get("phase", "Pending") == "Pending" and not is_deleting(pod)
        if is_pending and not pod["spec"].get("schedulingGates"):
            owners = tuple(ref for obj in _list_owners(truth, pod) for ref in _list_names(obj))
            # A pod that has got a node has made progress.
            progress = uid_of(pod), pod["spec"].get("nodeName")
            yield Symptom(f"{_format_ref(pod)} has been Pending", owners, progress)


def _list_replicas(truth: GroundTruth, workload: JSON) -> list[JSON]:
    """A pod that a surge has released has no ReplicaSet, but its Deployment still owns it."""
    uid = uid_of(workload)
    owners = {
        uid,
        *(uid_of(r) for r in truth.all("ReplicaSet") if controller_ref(r).get("uid") == uid),
    }
    return [
        pod
        for pod in truth.all("Pod")
        if any(ref["uid"] in owners for ref in pod["metadata"].get("ownerReferences") or ())
        if _is_live(pod)
    ]


def _compute_floor(truth: GroundTruth, workload: JSON, pods: list[JSON]) -> int:
    """Return what the workload's own rolling update keeps. A PDB may lower that to a majority."""
    spec = workload["spec"]
    replicas = int(spec.get("replicas", 1))
    if workload["kind"] == "Deployment":
        strategy = spec.get("strategy", {})
        away = strategy.get("rollingUpdate", {}).get("maxUnavailable", "25%")
        away = replicas if strategy.get("type") == "Recreate" else away
    else:
        away = spec.get("updateStrategy", {}).get("rollingUpdate", {}).get("maxUnavailable", 1)
    if isinstance(away, str):
        away = replicas * int(away.removesuffix("%")) // 100
    floor = replicas - int(away)
    if workload["kind"] == "StatefulSet":
        has_pdb = any(pdb_selects(b, p) for b in truth.all("PodDisruptionBudget") for p in pods)
        floor = min(floor, replicas - 1, replicas // 2 + 1 if has_pdb else replicas)
    return min(max(floor, 1), replicas)


def _is_starting_slowly(truth: GroundTruth, pod: JSON) -> bool:
    """A pod that needs a long time to start is part of an ordinary deploy until that is over."""
    started_at = get_status(pod).get("startTime")
    if not started_at or has_condition(pod, "Ready"):
        return False
    times = (get_annotations(owner).get(START_SECONDS, 0) for owner in _list_owners(truth, pod))
    return _get_age_s(truth, started_at) < max(map(float, times))


def _check_floors(truth: GroundTruth) -> Iterator[Symptom]:
    for workload in (*truth.all("Deployment"), *truth.all("StatefulSet")):
        pods = _list_replicas(truth, workload)
        ready = frozenset(uid_of(pod) for pod in pods if has_condition(pod, "Ready"))
        is_below = len(ready) < _compute_floor(truth, workload, pods) and not is_deleting(workload)
        if is_below and not any(_is_starting_slowly(truth, pod) for pod in pods):
            ref = _format_ref(workload)
            yield Symptom(f"{ref} has been below its floor", _list_names(workload), ready)


def _list_names(obj: JSON) -> tuple[str, ...]:
    """Pods and single-replica StatefulSets form a workload with the name of their controller.

    The name is taken from the reference, since the server does not store an operator's kinds.
    """
    owner = controller_ref(obj)
    is_single_set = obj["kind"] == "StatefulSet" and obj["spec"].get("replicas", 1) == 1
    if not (owner and (is_single_set or obj["kind"] == "Pod")):
        return (_format_ref(obj),)
    kind = msgspec.convert(owner, OwnerReference).qualified_kind
    meta = obj["metadata"] | {"name": owner["name"]}
    return _format_ref(obj), _format_ref({"kind": kind, "metadata": meta})


def _check_pools(truth: GroundTruth) -> Iterator[Symptom]:
    for pool in (pool for pool in truth.all("NodePool") if not is_deleting(pool)):
        ref, name = _format_ref(pool), name_of(pool)
        states = {c["type"]: c["status"] for c in get_status(pool).get("conditions") or ()}
        if "False" in {states.get("Ready"), states.get("Active")}:
            yield Symptom(f"{ref} has not been ready", (ref,))
        for claim in (c for c in truth.all("NodeClaim") if pool_name(c) == name):
            is_started = uid_of(claim) in truth.initialized_node_claims or is_deleting(claim)
            if not is_started and truth.is_managed_node_claim(claim):
                yield Symptom(f"{_format_ref(claim)} has not initialized", (ref,), uid_of(claim))


def _check_due_nodes(truth: GroundTruth) -> Iterator[Symptom]:
    """A drifted node that no command is working towards needs a hold or a problem."""
    if any(map(is_active, truth.all("Disruption"))):
        return
    for node in truth.all("Node"):
        claims, pool = truth.node_claims_of(node), truth.node_pool_for(node)
        is_due = any(_is_drifted(claim) and has_condition(claim, "Initialized") for claim in claims)
        if is_due and pool and truth.may_disrupt(node) and not truth.is_leaving(node):
            objects = _format_ref(node), _format_ref(pool)
            commands = truth.command_counts.total()
            description = f"{objects[0]} has been drifted without a command"
            yield Symptom(description, objects, commands, may_have_been_held=True)


def _is_drifted(claim: JSON) -> bool:
    return has_condition(claim, "Drifted")


def _check_settings(truth: GroundTruth) -> Iterator[Symptom]:
    config = truth.get("ConfigMap", settings.CONFIG_MAP_NAME, settings.NAMESPACE)
    if config and (errors := settings.read(config.get("data") or {})[1]):
        yield Symptom(f"{errors[0].field} has been ignored", (_format_ref(config),))


def is_healthy(truth: GroundTruth) -> bool:
    """Return whether everything works, apart from the pods and nodes that are just starting."""

    def is_new(obj: JSON) -> bool:
        return _get_age_s(truth, obj["metadata"]["creationTimestamp"]) < STARTING_S

    def works(obj: JSON, condition: str) -> bool:
        return not is_deleting(obj) and (has_condition(obj, condition) or is_new(obj))

    pods = [p for p in truth.all("Pod") if get_status(p).get("phase") not in TERMINAL_POD_PHASES]
    owners = (*truth.all("ReplicaSet"), *truth.all("StatefulSet"))
    return (
        all(works(pod, "Ready") and not _has_restarted(pod) for pod in pods)
        and all(len(truth.pods_of(uid_of(o))) >= o["spec"].get("replicas", 1) for o in owners)
        and all(works(node, "Ready") and not _is_out_of_service(node) for node in truth.all("Node"))
        and not any(_blocks_drain(truth, pod) for pod in pods)
        and all(works(c, "Initialized") and not _is_due(truth, c) for c in truth.all("NodeClaim"))
        and not any(_has_failed(truth, command) for command in truth.all("Disruption"))
    )


def _blocks_drain(truth: GroundTruth, pod: JSON) -> bool:
    """Return whether the pod's node is cordoned, and the Eviction API would refuse the pod."""
    node = truth.get("Node", pod["spec"].get("nodeName", ""))
    if not (node and (node["spec"].get("unschedulable") or has_taint(node, names.TO_BE_DELETED))):
        return False
    pdbs = [pdb for pdb in truth.all("PodDisruptionBudget") if pdb_selects(pdb, pod)]
    return len(pdbs) > 1 or any(not get_status(pdb).get("disruptionsAllowed") for pdb in pdbs)


def _has_restarted(pod: JSON) -> bool:
    return any(s.get("restartCount") for s in get_status(pod).get("containerStatuses") or ())


def _is_out_of_service(node: JSON) -> bool:
    """Kubernetes acts on the out-of-service taint whichever effect it has."""
    taints = node["spec"].get("taints") or ()
    return any(t["effect"] == "NoExecute" or t["key"] == names.OUT_OF_SERVICE for t in taints)


def _is_due(truth: GroundTruth, claim: JSON) -> bool:
    """A node without a pool is due too, since nothing would replace it."""
    is_marked = _is_drifted(claim) or has_condition(claim, "Expired")
    return is_marked or truth.get("NodePool", pool_name(claim)) is None


def _has_failed(truth: GroundTruth, command: JSON) -> bool:
    """A failed health check halts a rollout, and other failures delay retries for hours."""
    status = get_status(command)
    results = {health["result"] for health in (status.get("health") or {}).values()}
    is_recent = _get_age_s(truth, command["metadata"]["creationTimestamp"]) < 4 * HOUR
    has_failed = status.get("leftOut") or status.get("stalled")
    return bool(results - {"Healthy", "Inconclusive"} or (has_failed and is_recent))
