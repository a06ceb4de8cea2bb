"""The facts about one pod, its workload and its drain that the rows of the table ask for."""

from collections.abc import Iterator
from functools import cached_property
from math import inf

from tests.invariants.ground_truth import (
    get_annotations,
    get_status,
    has_condition,
    has_taint,
    is_adopted,
    is_serving,
    is_unschedulable,
    name_of,
    owner_uid,
    pool_name,
    uid_of,
)
from tests.invariants.judge import workloads
from tests.invariants.judge.drainers import Drain
from tests.invariants.judge.objects import (
    get_condition,
    get_labels,
    get_namespace,
    get_node_name,
    parse_time,
)
from tests.invariants.judge.timeline import Timeline, get_creation_error
from tests.invariants.judge.workloads import Size, Workload
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.node.pod_start import BAD_CONFIG, IMAGE_PULL, STUCK

BEST_EFFORT = "best-effort"
SICK_S = 3600.0
"""A pod that has been unavailable for this long ends a patience that is not endless."""
LASTING_ERROR_S = 60.0
"""One retry of the kubelet or of a controller may end an error that is younger than this."""
ROUNDING_S = 2.0
"""The API truncates each of two timestamps to seconds."""
_START_ERRORS = {IMAGE_PULL, "ErrImagePull", BAD_CONFIG}


class EvictionFacts:
    """The state just before the eviction. A fact that unmoor may not know counts in its favour."""

    def __init__(self, timeline: Timeline, pod: JSON, workload: Workload, drain: Drain) -> None:
        self.timeline, self.objects = timeline, timeline.objects
        self.pod, self.workload, self.drain = pod, workload, drain
        self.node_name = name_of(drain.node)
        self.past = timeline.workloads[workload.uid]
        self.others = [p for p in workload.list_pods(self.objects) if uid_of(p) != uid_of(pod)]
        # One wrong clock writes a time, and another reads it.
        self.latest_s = self.objects.now_s + 2 * self.objects.tolerances.skew_s + ROUNDING_S

    @cached_property
    def size(self) -> Size:
        if not self.workload.is_counted:
            sizes = workloads.list_sizes(self.objects, self.workload)
            return min(sizes, key=lambda size: (size.floor, size.replicas))
        count = 1 + len(self.others) + self.past.vacancies
        return workloads.get_counted_size(self.pod, count)

    @property
    def majority(self) -> int:
        own = workloads.get_majority(self.size.replicas) if self.workload.is_quorum else 0
        return max(own, self.past.former_majority)

    @cached_property
    def available(self) -> frozenset[str]:
        """The other pods that are available, or that were lost too recently to be missed."""
        known_until_s = self.objects.known_until_s
        lost = {uid for uid, at_s in self.past.lost_at.items() if at_s > known_until_s}
        serving = {uid_of(pod) for pod in self.others if self._is_available(pod)}
        return frozenset((lost | serving) - self.timeline.judged - {uid_of(self.pod)})

    def _is_available(self, pod: JSON) -> bool:
        ready_at = self.past.ready_at.get(uid_of(pod), -inf)
        is_old_enough = ready_at + self.workload.min_ready_s <= self.latest_s
        return is_old_enough and self.objects.serves(pod, self.objects.get_node(pod))

    @property
    def serves(self) -> bool:
        known_until_s, uid = self.objects.known_until_s, uid_of(self.pod)
        ready_at = parse_time(get_condition(self.pod, "Ready").get("lastTransitionTime"))
        is_new = known_until_s + ROUNDING_S < ready_at < inf or (
            self.past.ready_at.get(uid, -inf) > known_until_s
        )
        return not is_new and all(
            self.objects.serves(self.pod, node)
            and get_condition(node, "Ready").get("status") != "Unknown"
            and not has_taint(node, names.ZONAL_SHIFT)
            for node in self.objects.list_versions(self.drain.node)
        )

    @property
    def is_replaced(self) -> bool:
        has_spare = uid_of(self.pod) in self.past.surging and self.available & {*self.past.spares}
        return bool(has_spare) or len(self.available) >= self.size.replicas

    @property
    def is_hard_end_near(self) -> bool:
        return self.latest_s >= self.drain.get_last_eviction_s(self.pod)

    @cached_property
    def surge_requests(self) -> set[str]:
        """The values that unmoor may see for the most specific annotation. "" stands for none."""
        if own := get_annotations(self.pod).get(names.SURGE):
            return {own}
        values = {""}
        namespace = self.objects.get("Namespace", get_namespace(self.pod))
        for source in (*self.workload.owners[:1], namespace):
            if "" in values and source:
                versions = self.objects.list_versions(source)
                values = values - {""} | {get_annotations(v).get(names.SURGE, "") for v in versions}
        return values

    @property
    def is_best_effort(self) -> bool:
        return BEST_EFFORT in self.surge_requests

    @property
    def may_hold_lock(self) -> bool:
        """Whether a single replica that its update may take down runs beside an unready new pod."""
        is_running = any(get_status(pod).get("phase") == "Running" for pod in self.others)
        return self.size.replicas == 1 and self.size.floor == 0 and is_running

    @property
    def allows_pending(self) -> bool:
        nodes = self.objects.list_versions(self.drain.node)
        records = (get_annotations(node).get(names.WAITING_FOR, "") for node in nodes)
        is_marked = any('"allowsPending":true' in record for record in records)
        return is_marked or any(settings.allow_pending for settings in self.objects.list_settings())

    @property
    def cannot_start(self) -> bool:
        """Whether the owner's pods are refused, or its newest lacks an image or a configuration."""
        known_until_s = self.objects.known_until_s - LASTING_ERROR_S
        owner = self.objects.get_controller(self.pod) or {}
        if (error := get_creation_error(owner)) and "exceeded quota" not in error:
            since = get_condition(owner, "ReplicaFailure").get("lastTransitionTime")
            return parse_time(since) < known_until_s
        newest = max(self._list_same_revision(), key=_get_creation_s, default=self.pod)
        if get_start_s(newest) >= known_until_s or _get_creation_s(newest) <= _get_creation_s(
            self.pod
        ):
            return False
        states = (s.get("state", {}) for s in get_status(newest).get("containerStatuses") or ())
        reasons = {state.get("waiting", {}).get("reason") for state in states}
        is_nodes_fault = STUCK in get_labels(self.objects.get_node(newest) or self.drain.node)
        return bool(reasons & _START_ERRORS) and not is_nodes_fault

    def _list_same_revision(self) -> Iterator[JSON]:
        revision = get_annotations(self.pod).get(names.SURGE_HASH)
        for pod in self.others:
            is_same_hash = revision and get_labels(pod).get(names.POD_TEMPLATE_HASH) == revision
            if is_same_hash or (not revision and owner_uid(pod) == owner_uid(self.pod)):
                yield pod

    @property
    def is_pinned(self) -> bool:
        """Whether the pod or one of its volumes names this node, and no other."""
        spec, namespace = self.pod["spec"], get_namespace(self.pod)
        hostname = get_labels(self.drain.node).get(names.HOSTNAME, self.node_name)
        affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
        selectors = [affinity.get("requiredDuringSchedulingIgnoredDuringExecution")]
        for name in workloads.list_claim_names(self.pod):
            claim = self.objects.get("PersistentVolumeClaim", name, namespace) or {"spec": {}}
            if volume := self.objects.get("PersistentVolume", claim["spec"].get("volumeName", "")):
                selectors.append((volume["spec"].get("nodeAffinity") or {}).get("required"))
        return (spec.get("nodeSelector") or {}).get(names.HOSTNAME) == hostname or any(
            all(_names_only(term, hostname) for term in selector["nodeSelectorTerms"])
            for selector in filter(None, selectors)
        )

    @property
    def are_other_nodes_available(self) -> bool:
        """Whether all the pods that the workload lacks were on this node, or still are."""
        here = (pod for pod in self.others if get_node_name(pod) == self.node_name)
        unavailable = {name_of(pod) for pod in here if uid_of(pod) not in self.available}
        away = {name for name, node in self.past.away.items() if node == self.node_name}
        return 1 + len(self.available) + len(unavailable | away) >= self.size.replicas

    @property
    def lacks_room(self) -> bool:
        """A surge that was undone has taken its unschedulable pod with it."""
        since_s = self.timeline.nodes[self.node_name].cordoned_at
        return any(map(is_unschedulable, self.others)) or self.past.unschedulable_at >= since_s

    @cached_property
    def patience_s(self) -> float:
        return min(
            self.drain.get_patience_s(
                settings, is_best_effort=self.is_best_effort, may_hold_lock=self.may_hold_lock
            )
            for settings in self.objects.list_settings()
        )

    @cached_property
    def waited_s(self) -> float:
        """The longest time for which the patience can have run."""
        past, known_until_s = self.past, self.objects.known_until_s
        progress = [at_s for at_s in past.ready_at.values() if at_s <= known_until_s]
        refused_at = past.pdb_refused_at.get(self.node_name, -inf)
        restarts = (min(refused_at, known_until_s), past.restarted_at.get(self.node_name, -inf))
        return self.latest_s - max(self.drain.since_s, *progress, *restarts)

    @property
    def has_patience_ended(self) -> bool:
        return self.waited_s >= self.patience_s and not self.is_move_running

    @property
    def is_move_running(self) -> bool:
        """Whether a pod that a drain took is still stopping, or its successor starting, in time.

        A new pod has at least as long as the fastest ready one needed.
        """
        if self.workload.is_quorum and self.past.vacancies:
            stopping = filter(None, map(self.objects.get_by_uid, self.past.stopping))
            ends = (parse_time(pod["metadata"].get("deletionTimestamp")) for pod in stopping)
            if any(self.latest_s < end_s < inf for end_s in ends):
                return True
        ready = (pod for pod in (self.pod, *self.others) if is_serving(pod))
        needed = (self.past.ready_at.get(uid_of(p), -inf) - get_start_s(p) for p in ready)
        start_s = min(needed, default=0.0)
        return any(
            self.latest_s - start_s < get_start_s(pod) <= self.objects.known_until_s
            for pod in self.others
            if uid_of(pod) in self.past.successors and not shows_error(pod)
        )

    @property
    def has_sick_pod(self) -> bool:
        """Whether a pod has been unavailable for an hour, which ends any finite patience."""
        unready = (pod for pod in self.others if not has_condition(pod, "Ready"))
        times = (
            parse_time(get_condition(pod, "Ready").get("lastTransitionTime"))
            if uid_of(pod) in self.past.ready_at
            else _get_creation_s(pod)
            for pod in unready
        )
        return self.patience_s < inf and min(times, default=inf) + SICK_S <= self.latest_s

    @property
    def is_new_node_in_doubt(self) -> bool:
        """In a pool that unmoor rolls, a template on which no pod starts cannot pass its canary."""
        pool = self.objects.get("NodePool", pool_name(self.drain.node))
        if self.drain.command or (pool and pool["kind"] == "NodePool" and is_adopted(pool)):
            templates = [v["spec"].get("template", {}) for v in self.objects.list_versions(pool)]
            is_bad = [STUCK in t.get("metadata", {}).get("labels", ()) for t in templates]
            return bool(is_bad) and all(is_bad) and STUCK not in get_labels(self.drain.node)
        new = (get_node_name(pod) for pod in self.others if uid_of(pod) in self.past.successors)
        return any(name and not self.timeline.nodes[name].has_started_pod for name in new)


def _names_only(term: JSON, node_name: str) -> bool:
    requirements = (*(term.get("matchExpressions") or ()), *(term.get("matchFields") or ()))
    return any(r["operator"] == "In" and r.get("values") == [node_name] for r in requirements)


def _get_creation_s(pod: JSON) -> float:
    return parse_time(pod["metadata"].get("creationTimestamp"))


def get_start_s(pod: JSON) -> float:
    return parse_time(get_status(pod).get("startTime"))


def shows_error(pod: JSON) -> bool:
    return any(
        status.get("restartCount")
        or status.get("state", {}).get("waiting", {}).get("reason") in _START_ERRORS
        for status in get_status(pod).get("containerStatuses") or ()
    )
