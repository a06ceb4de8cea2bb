"""Derives from the cluster's writes what has happened to each workload and node, and when."""

from collections import defaultdict
from math import inf

import msgspec

from tests.invariants.ground_truth import (
    get_annotations,
    get_status,
    has_condition,
    has_taint,
    is_active,
    is_cordoned,
    is_deleting,
    is_serving,
    is_unschedulable,
    kind_of,
    list_drained,
    name_of,
    pdb_selects,
    uid_of,
)
from tests.invariants.judge import workloads
from tests.invariants.judge.objects import (
    ObjectHistory,
    get_condition,
    get_node_name,
    is_in_load_balancers,
    is_released,
    parse_time,
)
from tests.invariants.judge.workloads import Workload
from unmoor.model import names
from unmoor.model.core.meta import JSON

SILENCE_S = 1200.0
"""A client that has sent no eviction for this long has given up."""
MAX_RETRY_S = 20.0
"""A client that waits for a pod sends its eviction at least this often."""


class WorkloadTimeline(msgspec.Struct):
    """Pods are named by their UIDs, except where a field says otherwise."""

    ready_at: dict[str, float] = {}
    """When each pod first became ready."""
    lost_at: dict[str, float] = {}
    """When each pod stopped serving, unless an eviction that was judged took it."""
    away: dict[str, str] = {}
    """By name, the pods that have left and that no ready pod replaces yet: the node of each."""
    vacancies: int = 0
    """How many pods the owner has yet to create for those that drains have taken."""
    former_majority: int = 0
    """That of a counted owner that has created no pod since a patience lowered its count."""
    stopping: set[str] = set()
    """The evicted pods that have no successor yet, and still exist."""
    successors: set[str] = set()
    """The pods that were created for a vacancy, and have not been ready yet."""
    surging: set[str] = set()
    """The pods that were released, and have neither gone nor lost the label of a surge."""
    spares: list[str] = []
    """The pods that became ready during a surge. Each lets one released pod go."""
    unschedulable_at: float = -inf
    kept_out_at: float = -inf
    """When a surge last ended while a pod of the workload was unschedulable."""
    over_quota_at: float = -inf
    bound_at: dict[str, float] = {}
    """By node name: when a pod was last bound to it."""
    pdb_refused_at: dict[str, float] = {}
    """By node name."""
    restarted_at: dict[str, float] = {}
    """By node name: when an eviction for lack of room last restarted the patience."""


class NodeTimeline(msgspec.Struct):
    """What has happened to one node."""

    cordoned_at: float = inf
    """When the present cordon, or taint of a drain, was set."""
    first_request_at: float = inf
    """The first eviction that a client has sent since then, or since a silence."""
    last_request_at: float = -inf
    retrying_since: float = inf
    progressed_at: float = -inf
    """When a pod last began to stop or was removed, or the node itself was."""
    selected_at: float = inf
    """When a command first listed the node, or a user asked for its replacement."""
    announced_at: float = inf
    """When unmoor first began to drain the node or to wait for it."""
    manual_deadline_s: float | None = None
    """While ``unmoor drain`` runs: the length of its deadline, which may be infinite."""
    has_started_pod: bool = False
    """Whether a pod without ``hostNetwork`` has ever been ready on it."""


class Timeline:
    """Call ``record`` with every write, after any judgement of it."""

    def __init__(self, objects: ObjectHistory) -> None:
        self.objects = objects
        self.workloads: defaultdict[str, WorkloadTimeline] = defaultdict(WorkloadTimeline)
        self.nodes: defaultdict[str, NodeTimeline] = defaultdict(NodeTimeline)
        self.judged: set[str] = set()
        """The pods whose loss was judged. No latency excuses a decision that relies on them."""
        self.draining_since: dict[str, float] = {}
        """By the UID of a command: when its drain began."""

    def record(self, obj: JSON, *, is_removal: bool) -> None:
        objects = self.objects
        old = objects.get_by_uid(uid_of(obj))
        for pod, workload in self.list_lost(obj, is_removal=is_removal):
            if uid_of(pod) not in self.judged:
                self.workloads[workload.uid].lost_at[uid_of(pod)] = objects.now_s
        objects.put(obj, is_removal=is_removal)
        match kind_of(obj):
            case "Pod":
                self._record_pod(old, obj, is_removal=is_removal)
            case "Node":
                self._record_node(obj, is_removal=is_removal)
            case "Disruption" if is_active(obj):
                self._record_command(obj)
            case "ReplicaSet" if "exceeded quota" in get_creation_error(obj):
                top = objects.get_controller(obj) or obj
                self.workloads[uid_of(top)].over_quota_at = objects.now_s
            case _:
                pass

    def record_request(self, pod: JSON) -> None:
        """Record that a client has sent an eviction for the pod."""
        objects, node_name = self.objects, get_node_name(pod)
        node = self.nodes[node_name]
        if node.first_request_at == inf or objects.now_s > node.last_request_at + SILENCE_S:
            node.first_request_at = objects.now_s
        if node.retrying_since == inf or objects.now_s > node.last_request_at + MAX_RETRY_S:
            node.retrying_since = objects.now_s
        node.last_request_at = objects.now_s
        pdbs = (get_status(b) for b in objects.all("PodDisruptionBudget") if pdb_selects(b, pod))
        # A PDB that lacks pods does not count, since the floor may refuse before it does.
        is_refused = any(
            not pdb.get("disruptionsAllowed")
            and pdb.get("currentHealthy") == pdb.get("expectedPods")
            for pdb in pdbs
        )
        if is_refused and (workload := workloads.find_workload(objects, pod)):
            self.workloads[workload.uid].pdb_refused_at[node_name] = objects.now_s

    def list_lost(self, obj: JSON, *, is_removal: bool) -> list[tuple[JSON, Workload]]:
        """Return the pods that serve before a write that is not recorded yet, and not after it."""
        objects = self.objects
        old = objects.get_by_uid(uid_of(obj))
        if old is None:
            return []
        lost = []
        if obj["kind"] == "Pod" and is_serving(old) and (is_removal or not is_serving(obj)):
            lost = [old] if objects.serves(old, objects.get_node(old)) else []
        elif obj["kind"] == "Node" and (is_removal or not is_in_load_balancers(obj)):
            pods = (pod for pod in objects.all("Pod") if get_node_name(pod) == name_of(obj))
            new = None if is_removal else obj
            lost = [p for p in pods if objects.serves(p, old) and not objects.serves(p, new)]
        return [(pod, found) for pod in lost if (found := workloads.find_workload(objects, pod))]

    def _record_pod(self, old: JSON | None, pod: JSON, *, is_removal: bool) -> None:
        node = self.nodes[get_node_name(pod)]
        node.has_started_pod |= is_serving(pod) and not pod["spec"].get("hostNetwork")
        if is_removal or (old and is_deleting(pod) and not is_deleting(old)):
            node.progressed_at = self.objects.now_s
        if (workload := workloads.find_workload(self.objects, old or pod)) is None:
            return
        past, now_s = self.workloads[workload.uid], self.objects.now_s
        if is_unschedulable(pod) or (old and is_unschedulable(old)):
            past.unschedulable_at = now_s
        if get_node_name(pod) and not (old and get_node_name(old)):
            past.bound_at[get_node_name(pod)] = now_s
        if old is None:
            past.successors |= {uid_of(pod)} if past.vacancies else set()
            past.vacancies, past.former_majority = max(past.vacancies - 1, 0), 0
        if is_serving(pod) and uid_of(pod) not in past.ready_at:
            self._record_start(past, pod)
        if old and not is_deleting(old) and (is_removal or is_deleting(pod)):
            self._record_departure(past, old)
        elif not is_deleting(pod):
            self._record_surge(workload, old, pod)
        if is_removal:
            past.stopping.discard(uid_of(pod))

    def _record_start(self, past: WorkloadTimeline, pod: JSON) -> None:
        ready_at = parse_time(get_condition(pod, "Ready").get("lastTransitionTime"))
        past.ready_at[uid_of(pod)] = min(ready_at, self.objects.now_s)
        past.successors.discard(uid_of(pod))
        if len(past.spares) < len(past.surging):
            past.spares.append(uid_of(pod))
        elif past.away:
            del past.away[name_of(pod) if name_of(pod) in past.away else next(iter(past.away))]

    def _record_departure(self, past: WorkloadTimeline, pod: JSON) -> None:
        uid = uid_of(pod)
        was_replaced = uid in past.surging and bool(past.spares)
        if was_replaced or uid in past.spares:
            past.spares.remove(uid if uid in past.spares else past.spares[0])
        elif uid in past.ready_at:
            past.away[name_of(pod)] = get_node_name(pod)
        if uid not in self.judged:
            past.vacancies = 0
        elif not is_released(pod):
            past.vacancies += 1
            past.stopping.add(uid)
        past.surging.discard(uid)
        past.successors.discard(uid)

    def _record_surge(self, workload: Workload, old: JSON | None, pod: JSON) -> None:
        past, was_released = self.workloads[workload.uid], bool(old and is_released(old))
        if is_released(pod) and not was_released:
            past.surging.add(uid_of(pod))
            past.vacancies += 1
        elif was_released and not is_released(pod):
            past.vacancies = max(past.vacancies - 1, 0)
            if any(map(is_unschedulable, workload.list_pods(self.objects))):
                past.kept_out_at = self.objects.now_s
        if uid_of(pod) in past.surging and names.SURGING not in pod["metadata"].get("labels", ()):
            past.surging.remove(uid_of(pod))
            del past.spares[len(past.surging) :]

    def _record_node(self, node: JSON, *, is_removal: bool) -> None:
        past, now_s = self.nodes[name_of(node)], self.objects.now_s
        if is_removal:
            past.progressed_at = now_s
        if is_cordoned(node):
            past.cordoned_at = min(past.cordoned_at, now_s)
        else:
            past.cordoned_at = past.first_request_at = past.retrying_since = inf
        annotations = get_annotations(node)
        if annotations.get(names.REPLACE) == names.TRUE:
            past.selected_at = min(past.selected_at, now_s)
        if has_taint(node, names.WAITING) or annotations.keys() & _WAIT_MARKS:
            past.announced_at = min(past.announced_at, now_s)

    def _record_command(self, command: JSON) -> None:
        for node in list_drained(command):
            past = self.nodes[node["name"]]
            past.selected_at = min(past.selected_at, self.objects.now_s)
            if get_status(command).get("phase") == "Deleting":
                past.announced_at = min(past.announced_at, self.objects.now_s)
                self.draining_since.setdefault(uid_of(command), self.objects.now_s)


_WAIT_MARKS = {names.WAITING_SINCE, names.WAITING_FOR}


def get_creation_error(owner: JSON) -> str:
    """Return why the API server refuses the pods of a ReplicaSet, or ""."""
    if not has_condition(owner, "ReplicaFailure"):
        return ""
    return str(get_condition(owner, "ReplicaFailure").get("message", "refused"))
