"""Liveness properties: what must eventually hold once faults and user actions stop.

Each property yields what has not converged yet. Cases that only a user can resolve are exempt, and
each exemption is stated.
"""

from collections.abc import Callable, Iterator
from math import inf

from tests.invariants import command_history, device_counts, replacements, soft_taints, surge
from tests.invariants.command_history import CommandHistory
from tests.invariants.ground_truth import (
    COMMAND_MARKS,
    USER,
    GroundTruth,
    created_at,
    deleted_at,
    finalizers,
    get_annotations,
    get_pool_and_type,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    is_observed,
    is_terminating,
    is_unschedulable,
    is_workload,
    kind_of,
    list_marks,
    name_of,
    pool_name,
    uid_of,
)
from tests.invariants.methods import METHODS, get_empty_ttl_s, get_lifetime_s
from tests.invariants.repair import is_unhealthy_or_requested
from tests.invariants.replacements import list_replacements
from unmoor.engine.scheduling.diagnosis import is_offered
from unmoor.model import names, quantity
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.taint import tolerates_all
from unmoor.model.karpenter.node_pool import node_requirements


def find_partial_commands(history: CommandHistory) -> Iterator[tuple[str, JSON]]:
    """Yield (message, command) for each command that was only partly carried out.

    A successful command has deleted all its nodes except those in ``status.leftOut``. A command
    that was cancelled before validation has deleted no node and has no replacement in flight.
    """
    truth = history.truth
    nodes = {uid_of(node): node for node in truth.all("Node")}
    for command in truth.all("Disruption"):
        phase = command_history.command_phase(command)
        status = command.get("status") or {}
        left_out = status.get("leftOut") or {}
        candidates = [c for c in command["spec"].get("nodes") or () if c["name"] not in left_out]
        if phase == "Succeeded":
            for candidate in candidates:
                node = nodes.get(candidate["uid"])
                if node is not None and not is_deleting(node):
                    yield (
                        f"the command succeeded, but node {candidate['name']} still exists",
                        command,
                    )
        was_validated = uid_of(command) in history.validated_at
        if not was_validated:
            for candidate in command["spec"].get("nodes") or ():
                if history.deleted_for.get(candidate["uid"]) == uid_of(command):
                    yield (
                        f"the command deleted {candidate['name']} without passing validation",
                        command,
                    )
        if phase == "Cancelled" and not was_validated and not is_observed(command):
            for replacement in _in_flight_replacements(truth, command):
                yield f"the command was cancelled, but {replacement} is still in flight", command


def _in_flight_replacements(truth: GroundTruth, command: JSON) -> Iterator[str]:
    """Yield the command's NodeClaims that were never initialized."""
    replacement_names = {r["name"] for r in list_replacements(command)}
    for node_claim in truth.all("NodeClaim"):
        is_replacement = (
            name_of(node_claim) in replacement_names
            and uid_of(node_claim) in truth.created_node_claims
        )
        if is_replacement and uid_of(node_claim) not in truth.initialized_node_claims:
            yield name_of(node_claim)


REMOVAL_S = 120.0
"""How long the removal of an empty node, or of a pod past its grace period, may take."""
NO_MARKS = "a-release-leaves-no-marks"
NO_PARTIAL_COMMAND = "no-command-is-half-done"
LivenessGap = tuple[str, Ref]
LivenessCheck = Callable[[GroundTruth], Iterator[LivenessGap]]


def check_liveness(
    truth: GroundTruth, history: CommandHistory | None = None
) -> list[tuple[str, str, Ref]]:
    """Return (property, message, object) for everything that has not converged."""
    gaps = [
        (name, message, ref)
        for name, check in select_checks(truth).items()
        for message, ref in check(truth)
    ]
    partial = find_partial_commands(history) if history is not None else ()
    gaps += [(NO_PARTIAL_COMMAND, message, _ref(command)) for message, command in partial]
    return gaps


def select_checks(truth: GroundTruth) -> dict[str, LivenessCheck]:
    """Beside Karpenter, what only its model could get wrong is not checked."""
    return (_BESIDE_CHECKS if truth.is_beside else _STANDALONE_CHECKS) | _COMMON_CHECKS


def _ref(obj: JSON) -> Ref:
    meta = obj["metadata"]
    return Ref(obj["kind"], meta["name"], namespace=meta.get("namespace", ""), uid=meta["uid"])


def _deleted_nodes_are_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    for node in truth.all("Node"):
        has_finalizer = names.TERMINATION_FINALIZER in finalizers(node)
        if is_deleting(node) and truth.is_managed_node(node) and has_finalizer:
            yield f"node {name_of(node)} was deleted but still exists", _ref(node)


def _deleted_node_claims_are_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    for node_claim in truth.all("NodeClaim"):
        if is_deleting(node_claim) and truth.is_managed_node_claim(node_claim):
            yield (f"machine {name_of(node_claim)} was deleted but still exists", _ref(node_claim))


def _instances_have_node_claims(truth: GroundTruth) -> Iterator[LivenessGap]:
    """Every running instance has a NodeClaim.

    An instance that has a node but whose NodePool is gone is exempt, because a user must decide
    about it.
    """
    tokens = set()
    for node_claim in truth.all("NodeClaim"):
        attempt = get_annotations(node_claim).get(names.LAUNCH_ATTEMPT, "")
        tokens.add(f"{uid_of(node_claim)}-{attempt}")
    for instance in truth.all("Instance"):
        spec = instance["spec"]
        if spec.get("cluster") != truth.cluster or is_terminating(instance):
            continue
        if truth.node_claims_for(f"{SIMULATED_SCHEME}:///{spec['zone']}/{name_of(instance)}"):
            continue
        node_pool = names.get_pool_name(spec.get("labels") or {})
        claimed = [n for n in truth.all("Node") if name_of(n) == name_of(instance)]
        if node_pool and truth.get("NodePool", node_pool) is None and claimed:
            continue
        state = (
            "but its Machine has not recorded it"
            if spec.get("token") in tokens
            else "without a Machine"
        )
        yield f"instance {name_of(instance)} is running {state}", _ref(instance)


def _node_claims_have_instances(truth: GroundTruth) -> Iterator[LivenessGap]:
    for node_claim in truth.all("NodeClaim"):
        provider_id = get_status(node_claim).get("providerID", "")
        if not truth.is_managed_node_claim(node_claim):
            continue
        instance = truth.instance_for(provider_id)
        if provider_id and (instance is None or is_terminating(instance)):
            yield f"machine {name_of(node_claim)} no longer has an instance", _ref(node_claim)


def _node_claims_are_up_or_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A NodeClaim that never registers is eventually deleted."""
    for node_claim in truth.all("NodeClaim"):
        if truth.is_managed_node_claim(node_claim) and not has_condition(node_claim, "Registered"):
            yield (
                f"machine {name_of(node_claim)} never registered and was not deleted",
                _ref(node_claim),
            )


def _nodes_are_released(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A node outside any active command keeps no annotation, taint or cordon from unmoor."""
    active = {name_of(c) for c in truth.all("Disruption") if is_active(c)}
    for node in truth.all("Node"):
        node_annotations = get_annotations(node)
        if is_deleting(node) or node_annotations.get(names.DISRUPTION) in active:
            continue
        if names.DISRUPTION in node_annotations:
            yield f"node {name_of(node)} still has a disruption annotation", _ref(node)
        for taint in node["spec"].get("taints") or ():
            if taint["key"] == names.MAKING_ROOM and taint.get("value") not in active:
                yield f"node {name_of(node)} still has the taint {taint['key']}", _ref(node)
        writer = truth.cordoned_by.get(uid_of(node), USER)
        if node["spec"].get("unschedulable") and writer != USER:
            yield f"node {name_of(node)} is still cordoned by {writer}", _ref(node)


def _no_marks_are_left(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A node has no mark of a command that has ended, nor any mark once its pool is released."""
    active = {name_of(c) for c in truth.all("Disruption") if is_active(c)}
    for node in filter(truth.is_managed_node, truth.all("Node")):
        has_command = get_annotations(node).get(names.DISRUPTION) in active
        if not is_deleting(node):
            for mark in list_marks(node):
                if not truth.may_disrupt(node) or (mark in COMMAND_MARKS and not has_command):
                    yield f"node {name_of(node)} still has {mark}", _ref(node)


def _soft_taints_are_removed(truth: GroundTruth) -> Iterator[LivenessGap]:
    """No soft taint stays in a pool that is released or opted out, or concentrates its pods."""
    for node in truth.all("Node"):
        if is_deleting(node):
            continue
        for taint in soft_taints.list_soft_taints(node):
            if soft_taints.get_choice(truth, node) == names.FALSE or not truth.may_disrupt(node):
                yield f"node {name_of(node)} still has the {taint['key']} taint", _ref(node)
    for node in soft_taints.list_lasting(truth):
        if cause := soft_taints.describe_concentration(truth, pool_name(node)):
            yield f"node {name_of(node)} still has soft taints, although {cause}", _ref(node)


def _only_leaving_nodes_are_tainted(truth: GroundTruth) -> Iterator[LivenessGap]:
    for node in soft_taints.list_lasting(truth):
        if not soft_taints.may_leave(truth, node):
            yield f"node {name_of(node)} has soft taints, although it is not leaving", _ref(node)


def _ranking_leaves_no_pod_pending(truth: GroundTruth) -> Iterator[LivenessGap]:
    """The taints of the ranking filter no pod, and keep no node from being launched for one."""
    taints = [(n, taint) for n in truth.all("Node") for taint in soft_taints.list_soft_taints(n)]
    for node, taint in taints:
        if taint["effect"] != "PreferNoSchedule":
            yield f"node {name_of(node)} has {taint['key']}:{taint['effect']}", _ref(node)
    if taints:
        yield from _pods_are_scheduled(truth)


def _only_due_nodes_wait(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A node keeps the taint of a waiting node only while it is due for replacement."""
    for node in truth.all("Node"):
        is_due = soft_taints.is_due(truth, node)
        if not is_due and any(t["key"] == names.WAITING for t in node["spec"].get("taints") or ()):
            yield f"node {name_of(node)} still has the {names.WAITING} taint", _ref(node)


def _replacements_are_released(truth: GroundTruth) -> Iterator[LivenessGap]:
    """After its command ends, a replacement is an ordinary NodeClaim or is gone."""
    active = {name_of(c) for c in truth.all("Disruption") if is_active(c)}
    for node_claim in truth.all("NodeClaim"):
        name = replacements.replacement_for(node_claim)
        if name and name not in active and truth.is_managed_node_claim(node_claim):
            yield (
                f"machine {name_of(node_claim)} is still a replacement for {name}",
                _ref(node_claim),
            )


def _commands_are_finished(truth: GroundTruth) -> Iterator[LivenessGap]:
    for command in truth.all("Disruption"):
        if is_active(command):
            phase = get_status(command).get("phase", "Pending")
            yield f"disruption {name_of(command)} is still {phase}", _ref(command)


def _no_node_is_overdue(truth: GroundTruth) -> Iterator[LivenessGap]:
    """An empty node is removed after its NodePool's TTL or lifetime, unless it is protected.

    Failed replacements excuse nothing, since an empty node needs none.
    """
    for node in filter(truth.may_disrupt, truth.all("Node")):
        pool, claims = truth.node_pool_for(node), truth.node_claims_of(node)
        is_exempt = is_deleting(node) or names.DO_NOT_DISRUPT in get_annotations(node)
        pods = truth.pods_on(name_of(node))
        if not (pool and claims) or is_exempt or any(_occupies_node(truth, pod) for pod in pods):
            continue
        age_s = (truth.now() - created_at(node)).total_seconds()
        empty_s = min(age_s, truth.time_s() - truth.pods_changed_at.get(name_of(node), 0.0))
        ttl_s, lifetime_s = get_empty_ttl_s(pool), get_lifetime_s(pool, claims[0])
        if (node["metadata"].get("labels") or {}).get(names.INITIALIZED) != names.TRUE:
            ttl_s, lifetime_s = inf, max(lifetime_s, Timing().registration_timeout_s)
        overdue = f"node {name_of(node)} is overdue for removal by"
        if empty_s > ttl_s + REMOVAL_S:
            yield f"{overdue} emptiness: it has been empty for longer than {ttl_s:g} s", _ref(node)
        if min(age_s - lifetime_s, empty_s) > REMOVAL_S and METHODS["expiration"].is_enabled(pool):
            yield f"{overdue} expiration: it is empty and older than {lifetime_s:g} s", _ref(node)


def _occupies_node(truth: GroundTruth, pod: JSON) -> bool:
    is_stuck = is_deleting(pod) and (truth.now() - deleted_at(pod)).total_seconds() >= REMOVAL_S
    return is_workload(pod) and not is_stuck


def _no_pod_is_orphaned(truth: GroundTruth) -> Iterator[LivenessGap]:
    """No pod stays bound to a deleted node, unless it has a finalizer."""
    for pod in truth.all("Pod"):
        node = pod["spec"].get("nodeName", "")
        if not node or finalizers(pod) or truth.get("Node", node) is not None:
            continue
        yield f"pod {name_of(pod)} is bound to deleted node {node}", _ref(pod)


def _no_pod_stays_released(truth: GroundTruth) -> Iterator[LivenessGap]:
    for pod in surge.list_forgotten_pods(truth):
        yield f"pod {name_of(pod)} is still released from its ReplicaSet", _ref(pod)


def _node_pool_status_is_accurate(truth: GroundTruth) -> Iterator[LivenessGap]:
    """The CPU in a NodePool's status is the sum over its instances, each counted once.

    A NodePool that has nodes or NodeClaims, but no NodeClaim that unmoor manages, is exempt.
    """
    for node_pool in truth.all("NodePool"):
        owned = [
            obj
            for obj in (*truth.all("NodeClaim"), *truth.all("Node"))
            if pool_name(obj) == name_of(node_pool)
        ]
        node_claims = [obj for obj in owned if kind_of(obj) == "NodeClaim"]
        if is_deleting(node_pool) or (
            owned and not any(map(truth.is_managed_node_claim, node_claims))
        ):
            continue
        cores = {}
        for obj in owned:
            status = obj.get("status") or {}
            key = status.get("providerID") or obj["spec"].get("providerID") or uid_of(obj)
            cores[key] = quantity.parse((status.get("capacity") or {}).get("cpu", 0))
        status = node_pool.get("status") or {}
        reported = quantity.parse((status.get("resources") or {}).get("cpu", 0))
        if reported != sum(cores.values()) or not status.get("conditions"):
            reported_text = f"reports {quantity.format_decimal(reported)} cores"
            actual = quantity.format_decimal(sum(cores.values()))
            yield (
                f"provisioner {name_of(node_pool)} {reported_text} but has {actual}",
                _ref(node_pool),
            )


def _pods_are_scheduled(truth: GroundTruth) -> Iterator[LivenessGap]:
    """No pod stays unschedulable if a NodePool without limits can launch a node for it.

    The pod must tolerate that pool's taints, and select no other pool. A pod with resource claims
    counts if a node with enough devices can be launched for it.
    """
    pools = {name_of(pool): pool for pool in truth.all("NodePool") if not is_deleting(pool)}
    for pod in truth.all("Pod"):
        is_pending = not pod["spec"].get("nodeName") and not is_deleting(pod)
        if not (is_pending and is_workload(pod) and is_unschedulable(pod)):
            continue
        if pod["spec"].get("resourceClaims") and not _can_launch_devices(truth, pod, pools):
            continue
        if any(_is_unlimited_for(truth, pool, pod) for pool in pools.values()):
            yield f"pod {name_of(pod)} is still unschedulable", _ref(pod)


def _is_unlimited_for(truth: GroundTruth, pool: JSON, pod: JSON) -> bool:
    selected = names.get_pool_name(pod["spec"].get("nodeSelector") or {})
    taints = truth.typed(pool).spec.template.spec.taints
    return (
        not pool["spec"].get("limits")
        and selected in {"", name_of(pool)}
        and tolerates_all(truth.typed(pod).spec.tolerations, taints)
    )


def _can_launch_devices(truth: GroundTruth, body: JSON, pools: dict[str, JSON]) -> bool:
    """Check that the pod's claims are simulated, and that a NodePool without limits and taints
    allows an instance type of which it knows that it has enough devices.
    """
    needed = device_counts.count_requested(truth, truth.typed(body))
    for (name, type_name), count in device_counts.find_known(truth).items():
        pool = pools.get(name)
        if needed is None or count < needed or pool is None or pool["spec"].get("limits"):
            continue
        types = [it for it in truth.types if it.name == type_name]
        has_taints = pool["spec"]["template"]["spec"].get("taints")
        if not has_taints and is_offered(types, node_requirements(truth.typed(pool))):
            return True
    return False


def _devices_are_recorded(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A NodePool's annotation has the devices of its healthy managed nodes, to outlast them."""
    recorded, published = device_counts.find_recorded(truth), device_counts.count_by_node(truth)
    if not published:
        return
    for node in truth.all("Node"):
        key, pool = get_pool_and_type(node), truth.node_pool_for(node)
        if pool is None or is_deleting(pool) or not truth.is_managed_node(node):
            continue
        is_missing = name_of(node) in published and recorded.get(key) != published[name_of(node)]
        if is_missing and not is_unhealthy_or_requested(truth, node):
            yield f"nodepool {key[0]} has not recorded the devices of {key[1]}", _ref(pool)


_STANDALONE_CHECKS: dict[str, LivenessCheck] = {
    "deleted-nodes-go": _deleted_nodes_are_gone,
    "deleted-machines-go": _deleted_node_claims_are_gone,
    "no-instance-is-leaked": _instances_have_node_claims,
    "no-machine-outlives-its-instance": _node_claims_have_instances,
    "machines-come-up-or-go": _node_claims_are_up_or_gone,
    "pods-find-a-place": _pods_are_scheduled,
    "devices-are-recorded": _devices_are_recorded,
    "provisioners-say-what-they-have": _node_pool_status_is_accurate,
}
_BESIDE_CHECKS: dict[str, LivenessCheck] = {NO_MARKS: _no_marks_are_left}
_COMMON_CHECKS: dict[str, LivenessCheck] = {
    "nothing-of-ours-is-left": _nodes_are_released,
    "no-node-is-steered-away-from": _soft_taints_are_removed,
    "the-ranking-leaves-no-pod-pending": _ranking_leaves_no_pod_pending,
    "only-leaving-nodes-are-tainted": _only_leaving_nodes_are_tainted,
    "only-due-nodes-wait": _only_due_nodes_wait,
    "no-machine-waits-for-a-command": _replacements_are_released,
    "commands-end": _commands_are_finished,
    "nodes-go-in-time": _no_node_is_overdue,
    "no-pod-is-forgotten": _no_pod_is_orphaned,
    "no-released-pod-outlives-its-command": _no_pod_stays_released,
}
