"""Liveness properties."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from unmoor.model import names, quantity
from unmoor.model.base import JSON, Ref
from unmoor.model.cluster import SIMULATED_SCHEME
from unmoor.model.settings import Settings
from unmoor.sim import replaced
from unmoor.sim import truth as raw
from unmoor.sim.halves import find_partial_commands
from unmoor.sim.methods import METHODS
from unmoor.sim.past import CommandHistory
from unmoor.sim.truth import GroundTruth

LivenessGap = tuple[str, Ref]
LivenessCheck = Callable[[GroundTruth], Iterator[LivenessGap]]


def check_liveness(
    truth: GroundTruth, history: CommandHistory | None = None
) -> list[tuple[str, str, Ref]]:
    """Return (property, message, object) for everything that has not converged."""
    gaps = [
        (name, message, ref)
        for name, check in LIVENESS_CHECKS.items()
        for message, ref in check(truth)
    ]
    partial = find_partial_commands(history) if history is not None else ()
    gaps += [("no-command-is-half-done", message, _ref(command)) for message, command in partial]
    return gaps


def _ref(obj: JSON) -> Ref:
    meta = obj["metadata"]
    return Ref(obj["kind"], meta["name"], namespace=meta.get("namespace", ""), uid=meta["uid"])


def _deleted_nodes_are_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    for node in truth.all("Node"):
        has_finalizer = names.TERMINATION_FINALIZER in raw.finalizers(node)
        if raw.is_deleting(node) and truth.is_managed_node(node) and has_finalizer:
            yield f"node {raw.name(node)} was deleted and is still there", _ref(node)


def _deleted_machines_are_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    for machine in truth.all("Machine"):
        if raw.is_deleting(machine) and truth.is_managed_machine(machine):
            yield f"machine {raw.name(machine)} was deleted and is still there", _ref(machine)


def _instances_have_machines(truth: GroundTruth) -> Iterator[LivenessGap]:
    """Exempts an instance with a node whose Provisioner is gone: a user must decide (T03)."""
    tokens = set()
    for machine in truth.all("Machine"):
        attempt = raw.get_annotations(machine).get(names.LAUNCH_ATTEMPT, "")
        tokens.add(f"{raw.uid(machine)}-{attempt}")
    for instance in truth.all("Instance"):
        spec = instance["spec"]
        if spec.get("cluster") != truth.cluster or raw.is_terminating(instance):
            continue
        if truth.machines_for(f"{SIMULATED_SCHEME}:///{spec['zone']}/{raw.name(instance)}"):
            continue
        provisioner = (spec.get("labels") or {}).get(names.PROVISIONER_NAME, "")
        claimed = [node for node in truth.all("Node") if raw.name(node) == raw.name(instance)]
        if provisioner and truth.get("Provisioner", provisioner) is None and claimed:
            continue
        state = "and is waited for" if spec.get("token") in tokens else "and no Machine"
        yield f"instance {raw.name(instance)} runs {state}", _ref(instance)


def _machines_have_instances(truth: GroundTruth) -> Iterator[LivenessGap]:
    for machine in truth.all("Machine"):
        provider_id = (machine.get("status") or {}).get("providerID", "")
        if not truth.is_managed_machine(machine):
            continue
        instance = truth.instance_for(provider_id)
        if provider_id and (instance is None or raw.is_terminating(instance)):
            yield f"machine {raw.name(machine)} has no instance any more", _ref(machine)


def _machines_are_up_or_gone(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A Machine that never registers is eventually deleted."""
    for machine in truth.all("Machine"):
        conditions = (machine.get("status") or {}).get("conditions") or ()
        true_conditions = [
            condition["type"] for condition in conditions if condition["status"] == "True"
        ]
        if truth.is_managed_machine(machine) and "MachineRegistered" not in true_conditions:
            yield f"machine {raw.name(machine)} has no node and was not given up", _ref(machine)


def _nodes_are_released(truth: GroundTruth) -> Iterator[LivenessGap]:
    """A node outside any active command keeps no annotation or cordon from unmoor."""
    active = {raw.name(command) for command in truth.all("Disruption") if raw.is_active(command)}
    for node in truth.all("Node"):
        node_annotations = raw.get_annotations(node)
        if raw.is_deleting(node) or node_annotations.get(names.DISRUPTION) in active:
            continue
        if names.DISRUPTION in node_annotations:
            yield f"node {raw.name(node)} still bears the name of a command", _ref(node)
        writer = truth.cordoned_by.get(raw.uid(node), raw.USER)
        if node["spec"].get("unschedulable") and writer != raw.USER:
            yield f"node {raw.name(node)} is still cordoned by {writer}", _ref(node)


def _soft_taints_are_removed(truth: GroundTruth) -> Iterator[LivenessGap]:
    """With no active command, no node has the soft taint, managed or not."""
    if any(map(raw.is_active, truth.all("Disruption"))):
        return
    for node in truth.all("Node"):
        taints = node["spec"].get("taints") or ()
        if any(
            (taint["key"], taint.get("value")) == (names.SOFT_TAINT, names.TRUE) for taint in taints
        ):
            yield f"node {raw.name(node)} is still tainted as if it went soon", _ref(node)


def _replacements_are_released(truth: GroundTruth) -> Iterator[LivenessGap]:
    """After its command ends, a replacement is an ordinary Machine or is gone."""
    active = {raw.name(command) for command in truth.all("Disruption") if raw.is_active(command)}
    for machine in truth.all("Machine"):
        name = replaced.replacement_for(machine)
        if name and name not in active and truth.is_managed_machine(machine):
            yield f"machine {raw.name(machine)} still bears the name of {name}", _ref(machine)


def _commands_are_finished(truth: GroundTruth) -> Iterator[LivenessGap]:
    for command in truth.all("Disruption"):
        if raw.is_active(command):
            phase = (command.get("status") or {}).get("phase", "Pending")
            yield f"disruption {raw.name(command)} is still {phase}", _ref(command)


def _no_node_is_overdue(truth: GroundTruth) -> Iterator[LivenessGap]:
    """Nodes are removed as their Provisioner requires, unless they are protected.

    Exempt while consecutive failed commands have stopped disruption.
    """
    for node in () if _is_circuit_breaker_open(truth) else truth.all("Node"):
        provisioner = truth.provisioner_for(node)
        if provisioner is None or not truth.is_managed_node(node) or raw.is_deleting(node):
            continue
        is_initialized = (node["metadata"].get("labels") or {}).get(names.INITIALIZED) == names.TRUE
        if not is_initialized or not truth.machines_for(node["spec"].get("providerID", "")):
            continue
        if names.DO_NOT_DISRUPT in raw.get_annotations(node):
            continue
        for method, spec in METHODS.items():
            reason = (
                spec.overdue_reason(truth, node, provisioner)
                if spec.is_enabled(provisioner)
                else ""
            )
            if reason:
                yield f"node {raw.name(node)} should have gone by {method}: {reason}", _ref(node)


def _is_circuit_breaker_open(truth: GroundTruth) -> bool:
    max_failures = Settings().failed_commands_most
    finished = [
        ((command["metadata"]["creationTimestamp"], status["finishedAt"]), status)
        for command in truth.all("Disruption")
        if (status := command.get("status") or {}).get("finishedAt")
        and "LimitExceeded" not in _reasons(status)
    ]
    finished.sort(key=lambda item: item[0])
    last = [status for _, status in finished[-max_failures:]]
    return len(last) == max_failures and all(map(_has_failed, last))


def _has_failed(status: JSON) -> bool:
    return status.get("phase") == "Cancelled" and "ReplacementFailed" in _reasons(status)


def _reasons(status: JSON) -> set[str]:
    return {left_out["reason"] for left_out in (status.get("leftOut") or {}).values()}


def _no_pod_is_orphaned(truth: GroundTruth) -> Iterator[LivenessGap]:
    """No pod stays bound to a deleted node, unless it has a finalizer."""
    for pod in truth.all("Pod"):
        node = pod["spec"].get("nodeName", "")
        if not node or raw.finalizers(pod) or truth.get("Node", node) is not None:
            continue
        yield f"pod {raw.name(pod)} is bound to {node}, which is gone", _ref(pod)


def _provisioner_status_is_accurate(truth: GroundTruth) -> Iterator[LivenessGap]:
    """Status CPU counts each instance once. Exempts Provisioners with no managed Machine."""
    for provisioner in truth.all("Provisioner"):
        owned = [
            obj
            for obj in (*truth.all("Machine"), *truth.all("Node"))
            if (obj["metadata"].get("labels") or {}).get(names.PROVISIONER_NAME)
            == raw.name(provisioner)
        ]
        machines = [obj for obj in owned if obj["kind"] == "Machine"]
        if raw.is_deleting(provisioner) or (
            owned and not any(map(truth.is_managed_machine, machines))
        ):
            continue
        cores = {}
        for obj in owned:
            status = obj.get("status") or {}
            instance_key = status.get("providerID") or obj["spec"].get("providerID") or raw.uid(obj)
            cores[instance_key] = quantity.parse((status.get("capacity") or {}).get("cpu", 0))
        status = provisioner.get("status") or {}
        reported = quantity.parse((status.get("resources") or {}).get("cpu", 0))
        if reported != sum(cores.values()) or not status.get("conditions"):
            reported_text = f"says {quantity.format_decimal(reported)} cores"
            actual = quantity.format_decimal(sum(cores.values()))
            yield (
                f"provisioner {raw.name(provisioner)} {reported_text} and has {actual}",
                _ref(provisioner),
            )


def _pods_are_scheduled(truth: GroundTruth) -> Iterator[LivenessGap]:
    """Applies only while some Provisioner has no limits."""
    has_unlimited_provisioner = any(
        not raw.is_deleting(provisioner) and not provisioner["spec"].get("limits")
        for provisioner in truth.all("Provisioner")
    )
    for pod in truth.all("Pod") if has_unlimited_provisioner else ():
        is_pending = not pod["spec"].get("nodeName") and not raw.is_deleting(pod)
        if is_pending and raw.is_workload(pod) and raw.is_unschedulable(pod):
            yield f"pod {raw.name(pod)} still waits for a node", _ref(pod)


LIVENESS_CHECKS: dict[str, LivenessCheck] = {
    "deleted-nodes-go": _deleted_nodes_are_gone,
    "deleted-machines-go": _deleted_machines_are_gone,
    "no-instance-is-leaked": _instances_have_machines,
    "no-machine-outlives-its-instance": _machines_have_instances,
    "machines-come-up-or-go": _machines_are_up_or_gone,
    "nothing-of-ours-is-left": _nodes_are_released,
    "no-node-is-steered-away-from": _soft_taints_are_removed,
    "no-machine-waits-for-a-command": _replacements_are_released,
    "commands-end": _commands_are_finished,
    "nodes-go-in-time": _no_node_is_overdue,
    "no-pod-is-forgotten": _no_pod_is_orphaned,
    "pods-find-a-place": _pods_are_scheduled,
    "provisioners-say-what-they-have": _provisioner_status_is_accurate,
}
