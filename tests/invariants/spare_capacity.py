"""Invariant: no NodeClaim is created while the pending pods fit on existing capacity.

The reference scheduler runs on the server's true state. A violation is therefore a bug in the code
that uses the scheduling simulation; the reference scheduler itself is tested in tests/engine.
"""

from collections.abc import Iterable, Iterator, Mapping

import msgspec

from tests.invariants import device_counts, ground_truth, replacements
from tests.invariants.ground_truth import (
    DeviceCounts,
    GroundTruth,
    has_condition,
    is_deleting,
    kind_of,
    name_of,
    uid_of,
)
from tests.invariants.tally import Check
from unmoor.engine.cluster_state import (
    VIEW_KINDS,
    ClusterState,
    Exclusions,
    InFlightNodeClaim,
    to_node_claim_name,
    to_state_name,
)
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import STATE_KINDS, build_cluster_state
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODE_POOLS, NODES, PODS
from unmoor.model.state.snapshot import View

SCHEDULING_KINDS = sorted({*STATE_KINDS, *VIEW_KINDS} - {NODE_POOLS.kind})
"""NodePools are omitted, because these checks never launch new capacity."""
MAX_DOMAINS = 2**31 - 1


def check_no_spare_capacity(
    truth: GroundTruth, created: JSON, writer: str, staleness_s: float
) -> Iterator[str]:
    """Yield a violation if every pending pod would have fit without the NodeClaim ``created``.

    Capacity that unmoor may not have seen is ignored: capacity freed within ``staleness_s``,
    NodeClaims of the same batch, and NodeClaims that another process just created. So are nodes
    that are not Ready. If the cloud can run out of capacity, an unlaunched NodeClaim counts as its
    smallest type.

    Nothing is checked if pods have placement constraints while some capacity is uncertain or a pod
    has just stopped being pending. Creating a NodeClaim to satisfy a preference is allowed.
    """
    bodies = truth.pods_needing_capacity(staleness_s)
    cutoff = truth.time_s() - staleness_s
    uncertain = _uncertain_targets(truth, created, writer, cutoff)
    is_quiet = not uncertain and all(
        until < cutoff for until in truth.needed_capacity_until.values()
    )
    has_constrained = any(map(has_placement_constraints, bodies))
    if not bodies or (has_constrained and not is_quiet):
        yield Check.UNDECIDED
        return
    pods = [device_counts.with_requests(truth, _with_empty_domain(truth.typed(b))) for b in bodies]
    if truth.devices_changed_at > cutoff and any(pod.spec.resource_claims for pod in pods):
        yield Check.UNDECIDED
        return
    late = map(name_of, truth.all("Node"))  # No taint is expected to go away.
    true_state = build_true_state(
        truth, pods, without=[name_of(created)], late=late, devices=device_counts.find_known(truth)
    )
    in_flight: Iterable[InFlightNodeClaim] = true_state.in_flight
    if not truth.has_unlimited_capacity:
        typed = () if has_constrained else (m for m in in_flight if m.types)
        in_flight = map(_assume_smallest_type, typed)
    state = msgspec.structs.replace(
        true_state,
        nodes=tuple(n for n in true_state.nodes if to_node_claim_name(n.name) not in uncertain),
        in_flight=tuple(m for m in in_flight if to_node_claim_name(m.name) not in uncertain),
    )
    starting = {m.name for m in state.in_flight}
    starting |= {n.name for n in state.nodes if not n.is_initialized}
    nominated = {(pod.namespace, pod.name): _nominated_node(truth, pod) for pod in pods}
    nominations = {key: node_name for key, node_name in nominated.items() if node_name in starting}
    result = reference.solve(msgspec.structs.replace(state, nominations=nominations), pods)
    if _is_incomplete(result) or (nominations and _is_incomplete(reference.solve(state, pods))):
        return  # A process may have forgotten its nominations and solved differently.
    placements = sorted(result.placements.items())
    summary = ", ".join(f"{name} on {target}" for (_, name), target in placements)
    yield f"the pods fit on existing capacity: {summary}"


def _with_empty_domain(pod: Pod) -> Pod:
    """Measure the skew of the pod's spreads from zero, since a new node may add an empty domain.

    kube-scheduler does so whenever there are fewer domains than ``minDomains``.
    """
    replace = msgspec.structs.replace
    spreads = tuple(
        replace(spread, min_domains=MAX_DOMAINS) for spread in pod.spec.topology_spread_constraints
    )
    return replace(pod, spec=replace(pod.spec, topology_spread_constraints=spreads))


def _is_incomplete(result: SchedulingResult) -> bool:
    return bool(result.unschedulable or result.relaxed)


def _uncertain_targets(truth: GroundTruth, created: JSON, writer: str, cutoff: float) -> set[str]:
    """Return the nodes and NodeClaims that ``writer`` may not have seen in their current state, or
    that are reserved as a command's replacements.
    """
    uncertain = {name for name, at in truth.capacity_changed_at.items() if at > cutoff}
    uncertain |= {name_of(node) for node in truth.all("Node") if not has_condition(node, "Ready")}
    for node_claim in truth.all("NodeClaim"):
        creator, at = truth.created_node_claims.get(uid_of(node_claim), (writer, 0.0))
        is_same_batch = creator == writer and uid_of(node_claim) not in truth.nominated_node_claims
        is_hidden = at > cutoff and (creator != writer or is_same_batch)
        if node_claim is not created and (is_hidden or replacements.is_replacement(node_claim)):
            uncertain.add(name_of(node_claim))
            uncertain |= {name_of(node) for node in truth.nodes_of(node_claim)}
    return uncertain


def _assume_smallest_type(in_flight: InFlightNodeClaim) -> InFlightNodeClaim:
    """Replace the NodeClaim's types with the per-resource minimum of them."""
    first, *others = in_flight.types
    minimum = {
        name: min([amount, *(other.allocatable.get(name, 0) for other in others)])
        for name, amount in first.allocatable.items()
    }
    return msgspec.structs.replace(
        in_flight, types=(msgspec.structs.replace(first, allocatable=minimum),)
    )


def _nominated_node(truth: GroundTruth, pod: Pod) -> str:
    target, _ = truth.nominations.get(pod.uid, ("", 0.0))
    return scheduling_node_name(truth, target) if target else ""


def scheduling_node_name(truth: GroundTruth, target: str) -> str:
    """Return the target's name in the cluster state: its node's name, once there is one.

    ``target`` is ``node/NAME`` or ``machine/NAME``.
    """
    kind, _, name = target.partition("/")
    node_claim = truth.get("NodeClaim", name) if kind == "machine" else None
    for node in truth.nodes_of(node_claim or {}):
        return name_of(node)
    is_namesake = kind == "machine" and truth.get("Node", name) is not None
    return to_state_name(name, has_name_conflict=is_namesake)


def has_placement_constraints(pod: JSON) -> bool:
    """Return whether the pod has affinity, spread, a node selector or volume claims."""
    spec = pod["spec"]
    fields = ("affinity", "topologySpreadConstraints", "nodeSelector")
    volumes = spec.get("volumes") or ()
    has_claims = any({"persistentVolumeClaim", "ephemeral"} & volume.keys() for volume in volumes)
    return has_claims or any(spec.get(field) for field in fields)


def build_true_state(
    truth: GroundTruth,
    pods: Iterable[Pod],
    without: Iterable[str] = (),
    late: Iterable[str] = (),
    overrides: Mapping[str, JSON] = frozendict(),
    devices: DeviceCounts | None = None,
) -> ClusterState:
    """Build the true cluster state, with ``pods`` to be scheduled.

    ``overrides`` adds or replaces NodeClaims by name. ``devices`` are those of new nodes, by
    default all that a node of their pool and type has ever published.
    """
    bodies = (
        obj
        for kind in SCHEDULING_KINDS
        for obj in truth.all(kind)
        if not _is_overridden(overrides, obj)
    )
    objects = (
        device_counts.with_requests(truth, obj, is_placed=True) if isinstance(obj, Pod) else obj
        for obj in map(truth.typed, bodies)
    )
    view = View.from_objects(*objects, *map(ground_truth.typed, overrides.values()))
    pairs = ((pod, view.get(PODS, pod.name, pod.namespace)) for pod in pods)
    # A newer pod that reuses the name of a deleted one stays on its node.
    placing = [pod.key for pod, current in pairs if current is not None and current.uid == pod.uid]
    # The evicted pods of a drained node count no more than those of a deleted node.
    drained = (node for node in view.all(NODES).values() if node.has_taint(names.TO_BE_DELETED))
    on_drained = (pod for node in drained if node.disruption for pod in view.pods_on(node.name))
    placing += [pod.key for pod in on_drained if pod.is_deleting]
    lingering = frozenset(
        name_of(node)
        for node in truth.all("Node")
        if not truth.is_managed_node(node)
        and any(map(is_deleting, (node, *truth.node_claims_of(node))))
    )
    exclusions = Exclusions(overdue_taint_nodes=frozenset(late), externally_drained=lingering)
    state = build_cluster_state(
        view, truth.types, without=tuple(without), rescheduling=placing, exclusions=exclusions
    )
    expected = truth.devices if devices is None else devices
    return device_counts.with_allocatable(truth, state, expected) if truth.devices else state


def _is_overridden(node_claims: Mapping[str, JSON], obj: JSON) -> bool:
    return kind_of(obj) == "NodeClaim" and name_of(obj) in node_claims
