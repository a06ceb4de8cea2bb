"""Creates a command's replacement NodeClaims and tracks their progress.

Each is created once, under the name in the Disruption, and its UID is recorded when it first
appears. If it disappears after its creation, it has failed and is not recreated. It has also failed
if the API server rejects it or its NodePool cannot launch. A capacity error ends the command too,
but says nothing about the pool: its offerings are skipped for a while, and no circuit breaker
counts it.
"""

from collections.abc import Iterator, Mapping
from typing import Any, assert_never

import msgspec

from unmoor.drain.facts import batches, load_balancers
from unmoor.drain.workloads import daemon_readiness
from unmoor.engine.pods import volumes
from unmoor.lifecycle.disruption import events, record
from unmoor.lifecycle.disruption.drivers import get_driver
from unmoor.lifecycle.node_claim.launch import truncate_message
from unmoor.lifecycle.provisioning import create_backoff, exclusions
from unmoor.lifecycle.provisioning.create_backoff import CreateBackoff
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.model import device_resources, names, resources
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, ExclusionReason, ReplacementSpec
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, LIFECYCLE_CONDITIONS, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import PODS, object_ref
from unmoor.model.label_aliases import add_aliases
from unmoor.model.moment import Moment
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import RequirementError
from unmoor.model.state import extended_resources
from unmoor.model.state.observations import Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.policy.holds import held_drains
from unmoor.policy.methods.registry import get_method_spec
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import MarkUnavailable, MetricSample, Publish
from unmoor.steps.step import Step, join, report_step

MAX_CREATES_PER_STEP = 1_000
MAX_EVENTS_PER_STEP = 20
MAX_MARKED_OFFERINGS = 2_000


class ReplacementsFailed(msgspec.Struct, frozen=True):
    """Some replacements failed.

    ``errors`` maps each one's name to its error. ``reason`` is recorded in the Disruption's status.
    ``never_ready`` means that they exist but timed out, which points to the template rather than to
    capacity. ``capacity_errors`` has the errors of those that found no capacity.
    """

    errors: dict[str, str]
    reason: ExclusionReason = ExclusionReason.REPLACEMENT_FAILED
    never_ready: bool = False
    capacity_errors: dict[str, Problem] = {}


class CreatingReplacements(msgspec.Struct, frozen=True):
    """Some replacements have not been created yet."""

    pending: tuple[ReplacementSpec, ...]


class RecordingReplacements(msgspec.Struct, frozen=True):
    """These NodeClaims exist, but their UIDs are not in the status yet."""

    node_claims: tuple[NodeClaim, ...]


class AwaitingReplacements(msgspec.Struct, frozen=True):
    """All replacements exist; these are not ready for pods yet."""

    node_claims: tuple[NodeClaim, ...]


class ReplacementsReady(msgspec.Struct, frozen=True):
    """All replacements are ready for pods."""


type ReplacementState = (
    ReplacementsFailed
    | CreatingReplacements
    | RecordingReplacements
    | AwaitingReplacements
    | ReplacementsReady
)


def track_claims(
    view: View, command: Disruption, last_seen: Mapping[str, NodeClaim]
) -> dict[str, NodeClaim]:
    """Return the last known state of each replacement, which explains why it has disappeared."""
    claims = (
        view.node_claim(r.name) or last_seen.get(r.name) or _get_created(view, command, r.name)
        for r in command.replacements
    )
    return {claim.name: claim for claim in claims if claim is not None}


def _get_created(view: View, command: Disruption, name: str) -> NodeClaim | None:
    observation = view.observation(QueryKind.CREATED_CLAIM, name)
    claim: NodeClaim | None = observation.result if observation else None
    return claim if claim and claim.replacement_for == command.name else None


def determine_state(
    view: View, command: Disruption, last_seen: Mapping[str, NodeClaim], moment: Moment
) -> ReplacementState:
    specs = command.replacements
    pairs = [(replacement, view.node_claim(replacement.name)) for replacement in specs]
    uids = {name: claim.uid for name, claim in last_seen.items()} | command.status.launched
    errors = {r.name: _failure_cause(view, command, r, uids.get(r.name, ""), moment) for r in specs}
    if failed := {name: error for name, error in errors.items() if error}:
        return _classify_failures(view, command, failed, last_seen)
    if pending := tuple(replacement for replacement, node_claim in pairs if node_claim is None):
        over_limits = get_driver(view).find_over_limits(view, command, pending)
        return (
            ReplacementsFailed(over_limits, ExclusionReason.LIMIT_EXCEEDED)
            if over_limits
            else CreatingReplacements(pending)
        )
    node_claims = [node_claim for _, node_claim in pairs if node_claim is not None]
    # The UIDs are stored before any waiting, so that after a restart a deleted replacement is not
    # mistaken for one that was never created.
    if unrecorded := tuple(m for m in node_claims if m.name not in command.status.launched):
        return RecordingReplacements(unrecorded)
    not_ready = tuple(
        node_claim for node_claim in node_claims if describe_not_ready(view, node_claim, moment)
    )
    return AwaitingReplacements(not_ready) if not_ready else ReplacementsReady()


def _classify_failures(
    view: View, command: Disruption, errors: dict[str, str], last_seen: Mapping[str, NodeClaim]
) -> ReplacementsFailed:
    shortages = {}
    for name in errors:
        claim = last_seen.get(name)
        uid = command.status.launched.get(name) or (claim.uid if claim else "")
        if uid and (problem := get_driver(view).find_capacity_error(view, uid, claim)):
            shortages[name] = problem
    causes = {
        n: f"insufficient capacity: {truncate_message(p.message)}" for n, p in shortages.items()
    }
    return ReplacementsFailed(errors | causes, capacity_errors=shortages)


def report_capacity_errors(
    view: View, command: Disruption, errors: Mapping[str, Problem], moment: Moment
) -> Step[Any]:
    """Mark the offerings as unavailable, and publish an event on each pool."""
    failed = sorted({str(o) for problem in errors.values() for o in problem.unavailable_offerings})
    marks = tuple(
        MarkUnavailable(
            kind=QueryKind.UNAVAILABLE_OFFERING,
            subject=offering,
            count=offerings.count_capacity_errors(view, offering, moment),
            cause="insufficient capacity",
        )
        for offering in failed[:MAX_MARKED_OFFERINGS]
    )
    pool_names = sorted({r.node_pool for r in command.replacements if r.name in errors})
    pools = filter(None, map(view.node_pool, pool_names))
    return join(Step(effects=marks), report_step(*map(events.no_capacity_verdict, pools)))


def _failure_cause(
    view: View,
    command: Disruption,
    replacement: ReplacementSpec,
    uid: str,
    moment: Moment,
) -> str:
    """Return why the replacement has failed, or "". ``uid`` is "" if it is not known to exist."""
    node_claim = view.node_claim(replacement.name)
    kind = view.identity.api.terms.claim_kind
    if node_claim is None and not uid:
        return _create_blocker(view, command, replacement, moment)
    if node_claim is None or node_claim.is_deleting or uid not in {"", node_claim.uid}:
        hint = f"kubectl get events -A --field-selector involvedObject.name={replacement.name}"
        return f"the {kind} was deleted; for the cause, run {hint}"
    if any(node.is_deleting for node in view.nodes_by_provider_id(node_claim.provider_id)):
        return "its node is being deleted"
    if node_claim.replacement_for != command.name:
        return f"the {kind} is not annotated as this command's replacement"
    drifted = node_claim.condition(CLAIM_DRIFTED)
    if drifted is not None and drifted.status == "True":
        # Otherwise the drifted replacement would itself be replaced, in an endless loop.
        return f"it drifted before it was ready: {drifted.reason}: {drifted.message}"
    return get_driver(view).check_launch(view, command, node_claim, moment)


def describe_outdated(view: View, command: Disruption) -> str:
    """Describe a replacement that a further edit during a rollout has outdated, or return "".

    One that has yet to be created would get the edited template, which no canary has tested.
    That is no failure, and needs no backoff: the next command records the new revision, so it
    fails as usual if its replacement drifts without another edit.
    """
    for replacement in command.replacements:
        claim, pool = view.node_claim(replacement.name), view.node_pool(replacement.node_pool)
        if pool is None or (claim is not None and not claim.has(CLAIM_DRIFTED)):
            continue
        if command.spec.revisions.get(pool.name) not in {None, rollout.get_revision(view, pool)}:
            return (
                f"the template of {pool.display_name} has changed again, so replacement "
                f"{replacement.name} is outdated"
            )
    return ""


def _create_blocker(
    view: View, command: Disruption, replacement: ReplacementSpec, moment: Moment
) -> str:
    """Return why the NodeClaim cannot be created, or "" if nothing is known to prevent it."""
    node_pool = view.node_pool(replacement.node_pool)
    if node_pool is None or node_pool.is_deleting:
        return f"{view.identity.api.terms.noun} {replacement.node_pool} was deleted"
    if errors := validate(node_pool):
        return str(errors[0].explain(f"its {node_pool.terms.noun} is invalid"))
    if not replacement.instance_types:
        return "replacement has no instance types"
    try:
        record.to_new_node_claim(command, replacement)
    except (RequirementError, QuantityError) as error:
        return f"replacement has invalid requirements or requests: {error}"
    if message := _create_error(view, command, node_pool):
        return message
    hold = exclusions.find_exclusions(view, {}, moment).holds.get(replacement.node_pool)
    if hold is not None and not hold.allows_probe:
        noun = node_pool.terms.claim_noun
        return f"{node_pool.display_name} cannot launch {noun}s: {hold.message}"
    return get_driver(view).check_creatable(view, command, replacement, node_pool)


def _create_error(view: View, command: Disruption, node_pool: NodePool) -> str:
    """Return the NodePool's last create error since this phase began, or ""."""
    obs = view.observation(QueryKind.CREATION, node_pool.uid)
    since = command.status.phase_since
    if obs is None or obs.problem is None or since is None or obs.at.wall < since:
        return ""
    return create_backoff.describe_rejection(
        CreateBackoff(obs.problem, obs.at.mono, 1, obs.at.mono),
        f"the {node_pool.api.terms.claim_kind}",
    )


def describe_not_ready(view: View, node_claim: NodeClaim, moment: Moment) -> str:
    """Describe what keeps a NodeClaim from running pods, or return "" if it is ready."""
    for condition_type in LIFECYCLE_CONDITIONS:
        condition = node_claim.condition(condition_type)
        if condition is None or not condition.is_true:
            detail = (condition.message or condition.reason) if condition is not None else ""
            name = node_claim.api.condition_type(condition_type)
            return f"{name} is not True{f' ({detail})' if detail else ''}"
    for node in view.nodes_by_provider_id(node_claim.provider_id):
        if not node.is_ready:
            return f"its node {node.name} is not ready"
        if node.is_cordoned:
            return f"its node {node.name} is cordoned"
        if missing := next(_list_missing(view, node_claim, node), ""):
            return f"its node {node.name} does not have {missing} yet"
        command = view.disruption(node_claim.replacement_for)
        old_nodes = [*filter(None, (view.node(n.name) for n in command.nodes))] if command else []
        if critical := daemon_readiness.list_unready_critical(view, old_nodes, node):
            return (
                f"its node {node.name} has no ready pod of DaemonSet {critical[0].name}, which is "
                f"{names.SYSTEM_NODE_CRITICAL}"
            )
        if cause := _describe_no_sandbox(view, old_nodes, node):
            return cause
        if cause := _describe_unreachable(view, old_nodes, node, moment):
            return cause
    return ""


def _describe_no_sandbox(view: View, old_nodes: list[Node], node: Node) -> str:
    """A workload with a floor tests the node with its own first pod, so it needs no such wait."""
    owner = daemon_readiness.find_without_sandbox(view, old_nodes, node)
    pods = (pod for old in old_nodes for pod in view.pods_on(old.name))
    if owner and any(batches.goes_down(view, pod) for pod in pods if not pod.is_daemon_or_static):
        return (
            f"its node {node.name} has not given the pod of DaemonSet {owner.name} a sandbox; if "
            "that lasts, check its CNI plugin and the free addresses of its subnet"
        )
    return ""


def _describe_unreachable(view: View, old_nodes: list[Node], node: Node, moment: Moment) -> str:
    """Name a workload without a floor whose clients could not reach it on the replacement yet."""
    if owner := next(load_balancers.list_unready_daemon_sets(view, old_nodes, node, moment), None):
        return (
            f"its node {node.name} does not serve DaemonSet {owner.name} yet, which a load "
            "balancer reaches only through a ready pod on a registered node"
        )
    if not load_balancers.is_new_replacement(node, moment):
        return ""
    targets = (pod for old in old_nodes for pod in held_drains.list_reachable_targets(view, old))
    if pod := next((pod for pod in targets if batches.goes_down(view, pod)), None):
        return f"its node {node.name} is not yet in the load balancer of pod {'/'.join(pod.key)}"
    return ""


def _has_devices(view: View, reported: resources.Resources, name: str, amount: int) -> bool:
    """If the resource is no longer counted, validation decides whether the devices suffice."""
    if view.device_index.is_outdated(name):
        return device_resources.is_published(name, reported)
    return amount <= reported.get(name, 0)


def _list_missing(view: View, node_claim: NodeClaim, node: Node) -> Iterator[str]:
    """Yield what the planned pods need and an initialized node may still lack.

    These are the resources that the claim could not request in full, and a CSI driver's labels.
    """
    command = view.disruption(node_claim.replacement_for)
    specs = command.replacements if command else ()
    spec = next((spec for spec in specs if spec.name == node_claim.name), None)
    if command is None or spec is None:
        return
    try:
        planned = record.to_new_node_claim(command, spec)
        requested = resources.parse_resources(node_claim.spec.resources.requests)
        reported = resources.parse_resources(node.status.allocatable)
    except RequirementError, QuantityError:
        return  # Validation then judges the node as it is.
    pods = [*filter(None, map(view.all(PODS).get, planned.pods))]
    substituted = extended_resources.list_substituted(view, node, pods)
    # Validation decides whether the devices that take their place suffice.
    needed = {name: amount for name, amount in planned.requests.items() if name not in substituted}
    for name, amount in needed.items():
        is_short = amount > max(requested.get(name, 0), reported.get(name, 0))
        is_device = device_resources.is_device(name)
        if is_device and not _has_devices(view, reported, name, amount):
            devices = device_resources.get_display_name(name)
            yield f"a complete ResourceSlice pool with enough {devices}"
        elif is_short and not is_device and resources.is_added_by_node(name):
            yield f"{spec.requests[name]} of {name}"
    labels = node.metadata.labels
    expected = add_aliases(labels, view.label_aliases).keys() - labels.keys()
    for pod in pods:
        yield from (f"the label {key}" for key in sorted(expected & _list_topology_keys(pod)))
        for need in volumes.get_volume_requirements(pod, view):
            for terms in need.topologies:
                keys = ({e.key for e in term.match_expressions} & expected for term in terms)
                if terms and all(absent := list(keys)):
                    yield f"the label {min(absent[0])}"


def _list_topology_keys(pod: Pod) -> set[str]:
    """Return the labels without which the pod's spread constraints or affinity reject a node."""
    spreads, affinity = pod.spec.topology_spread_constraints, pod.spec.affinity
    terms = affinity.pod_affinity.required if affinity and affinity.pod_affinity else ()
    hard = {s.topology_key for s in spreads if s.is_hard}
    return hard | {term.topology_key for term in terms}


def create(
    view: View, command: Disruption, pending: tuple[ReplacementSpec, ...], moment: Moment
) -> Step[Any]:
    """Create the missing replacements. Their fixed names make this idempotent."""
    purpose = NodeClaimPurpose(
        reason=command.action, command=command.name, replaced_types=replaced_types(view, command)
    )
    return get_driver(view).launch(view, command, pending[:MAX_CREATES_PER_STEP], purpose, moment)


def replaced_types(view: View, command: Disruption) -> tuple[str, ...]:
    """Return the instance types that the command replaces to save money.

    The result is empty for other methods, such as drift, which may launch the same type again.
    """
    method_spec = get_method_spec(command)
    if method_spec is None or not method_spec.is_cost_driven:
        return ()
    nodes = (view.node(node.name) for node in command.nodes)
    types = {n.metadata.labels.get(names.INSTANCE_TYPE, "") for n in nodes if n is not None}
    return tuple(sorted(types - {""}))


def launch_events(command: Disruption, node_claims: tuple[NodeClaim, ...]) -> tuple[Publish, ...]:
    nodes = command.spec.summary
    message = f"launching for {command.action} of {nodes}: {command.spec.reason} ({command.name})"
    return tuple(
        Publish(regarding=object_ref(node_claim), reason="DeprovisioningLaunching", message=message)
        for node_claim in node_claims[:MAX_EVENTS_PER_STEP]
    )


def waiting_events(command: Disruption, node_claims: tuple[NodeClaim, ...]) -> tuple[Publish, ...]:
    noun = node_claims[0].terms.claim_noun if node_claims else ""
    message = f"waiting for the {noun} to become ready ({command.name})"
    return tuple(
        Publish(regarding=object_ref(m), reason="DeprovisioningWaitingReadiness", message=message)
        for m in node_claims[:MAX_EVENTS_PER_STEP]
    )


def wait_time_metric(command: Disruption, moment: Moment) -> MetricSample:
    waited_s = moment.since_s(command.status.phase_since)
    return MetricSample("deprovisioning_replacement_machine_initialized_seconds", value=waited_s)


def failure_metric(command: Disruption, failures: int) -> MetricSample:
    return MetricSample(
        "deprovisioning_replacement_machine_launch_failure_counter",
        {"deprovisioner": command.action},
        float(failures),
    )


def poll_interval_s(view: View, command: Disruption, moment: Moment) -> float:
    """Return a growing poll interval; changes requeue the command anyway."""
    timing = view.settings.timing
    waited_s = moment.since_s(command.status.phase_since)
    return min(
        max(timing.replacement_poll_interval_s, waited_s), timing.max_replacement_poll_interval_s
    )


def fail_on_timeout(
    view: View,
    state: CreatingReplacements | RecordingReplacements | AwaitingReplacements,
    limit_s: float,
    moment: Moment,
) -> ReplacementsFailed:
    match state:
        case CreatingReplacements(pending):
            errors = {spec.name: "the Machine could not be created" for spec in pending}
        case RecordingReplacements(node_claims) | AwaitingReplacements(node_claims):
            errors = {
                node_claim.name: describe_not_ready(view, node_claim, moment)
                or "its UID was not recorded"
                for node_claim in node_claims
            }
        case never:
            assert_never(never)
    return ReplacementsFailed(
        {name: f"not ready after {limit_s:g}s: {error}" for name, error in errors.items()},
        never_ready=isinstance(state, AwaitingReplacements),
    )
