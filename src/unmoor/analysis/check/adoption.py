"""Lists what behaves differently once a NodePool is handed over from Karpenter to unmoor.

A difference is unsafe if unmoor may never replace a drifted node that Karpenter would, or would
replace it with the wrong node. ``unmoor adopt`` and ``unmoor check`` show the same list.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from unmoor.analysis.check.finding import CheckContext, Finding
from unmoor.analysis.check.rules import RULES, Severity, prevents_adoption
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.mistakes.values import list_blocking_errors
from unmoor.drain.decision import REPLICA_REASONS, decide
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.table import MoveAction
from unmoor.engine.node_prices import describe_pool_overlays
from unmoor.engine.pods import replacement
from unmoor.model import gitops, handover, karpenter_v1, names
from unmoor.model.cloudprovider import price_status
from unmoor.model.config.settings import BY_KEY
from unmoor.model.core.meta import JSON, Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import ReplacementSpec
from unmoor.model.duration import format_duration
from unmoor.model.formatting import format_names, join_limited
from unmoor.model.karpenter import unknown_values
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.ignored_fields import describe_ignored_values
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import NODE_POOLS, NODES, PODS
from unmoor.model.requirement import IN
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import do_not_disrupt, max_wait
from unmoor.policy.context import unsimulated
from unmoor.policy.cost import estimated_prices
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.holds import circuit_breakers
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.jobs import running_work
from unmoor.policy.modes import handover_state, observe_mode, permission
from unmoor.policy.modes.karpenter_lease import KarpenterStatus
from unmoor.policy.provisioning import limits, offerings
from unmoor.policy.replacement import unknown_types
from unmoor.policy.selection.availability import MAX_ZONE_MARKUP, find_spread_workload
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method

NO_CONTROLLER = "no unmoor controller holds a Lease named unmoor"
START_CONTROLLER = "start `unmoor run --mode beside`, without --observe"
MAX_PROBLEM_CHARS = 500
MAX_SMALL_POOL_NODES = 33
"""Up to this many nodes, an average node is over 3% of the pool's price."""
SURGE_RULE = "adopt-surge-keeps-node"
FLOOR_RULE = "adopt-floor-keeps-node"
CLUSTER_RULES = (
    "adopt-no-controller",
    "adopt-no-karpenter-lease",
    "adopt-option-ignored",
    "adopt-overlay-prices",
)
"""The rules whose differences are the same for every pool."""


class HandoverFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about a handover that are not in the view. One that was not read is None or absent.

    ``pools`` has Karpenter's NodePools by name, before they were converted for the view, and
    ``metadata`` has their metadata with ``managedFields``. ``serves_v1beta1`` is true if the
    NodePool CRD still has that version, which Karpenter 1.1 removed. ``adopting`` names the pools
    that are about to be adopted together. With ``is_manifests``, the pools come from manifests,
    without a cluster. ``spot_prices`` is what a controller has last written about them on its
    Lease, or "" if none has. ``has_price_list`` is set if the user has given prices of their own.
    """

    pools: Mapping[str, NodePool] = {}
    metadata: Mapping[str, JSON] = {}
    has_controller: bool | None = None
    karpenter: KarpenterStatus | None = None
    serves_v1beta1: bool | None = None
    adopting: frozenset[str] = frozenset()
    is_manifests: bool = False
    spot_prices: str | None = None
    has_price_list: bool = False
    chart_forbids_surge: bool = False
    """Set if the input has chart values, and they do not permit surges."""
    is_old_dump: bool = False
    has_webhook: bool = False
    """Set if a controller that does not only observe reports its eviction webhook as reachable."""


class Difference(msgspec.Struct, frozen=True):
    """One way in which a pool behaves differently under unmoor, named by its rule of ``check``."""

    rule: str
    unsafe: bool
    cause: str
    remedy: str
    nodes: tuple[str, ...]


def make_difference(rule: str, cause: str, remedy: str, nodes: Iterable[str] = ()) -> Difference:
    return Difference(rule, prevents_adoption(rule), cause, remedy, tuple(sorted(set(nodes))))


def list_differences(cluster: CheckContext, facts: HandoverFacts, name: str) -> list[Difference]:
    """Return the differences for a NodePool, adopted or not. The unsafe ones come first."""
    written, pool = facts.pools.get(name), _find_converted(cluster.view, name)
    if written is None or pool is None or not _is_adoptable(written):
        return []
    nodes = cluster.managed.get(pool.name, [])
    found = (
        *_check_provider(facts, written),
        *_check_fields(written, pool),
        *_check_pods(cluster, nodes),
        *_check_surges(cluster.view, nodes),
        *_check_floors(cluster, nodes),
        *_check_claims(nodes),
        *_check_sizes(cluster, nodes),
        *_check_node_count(written, nodes),
        *_check_spot_zones(cluster, written, nodes),
        *_check_limits(cluster, facts, pool, nodes),
        *_check_deletion_costs(cluster.view, written, nodes),
        *_check_prices(cluster.view, facts, written, nodes),
        *_check_types(cluster, pool),
        *_check_overlays(cluster.view, facts, pool),
        *_check_spot_prices(cluster.view, facts, pool),
        *_check_settings(cluster, written),
        *_check_overrides(cluster.view),
        *_check_dropped_options(cluster.view),
        *_check_controllers(cluster.view, facts),
        *_check_source(facts, written),
    )
    return sorted(found, key=lambda difference: not difference.unsafe)


def check_handovers(cluster: CheckContext, facts: HandoverFacts) -> Iterator[Finding]:
    """Report each pool's differences, and the handed-over pools that no controller manages."""
    for name, pool in facts.pools.items():
        subject, converted = pool.display_ref, _find_converted(cluster.view, name)
        managed = cluster.managed.get(converted.name, []) if converted else []
        nodes = [candidate.node.name for candidate in managed]
        if incomplete := handover_state.describe_missing_half(pool):
            yield cluster.make_finding("handover-incomplete", subject, *incomplete, nodes)
        if lost := handover_state.describe_lost_budget(pool):
            yield cluster.make_finding("handover-without-budget", subject, *lost, nodes)
        holds = unknown_values.explain_holds(pool) if permission.is_handed_over(pool) else ()
        is_unserved = facts.has_controller is False and permission.is_handed_over(pool)
        if is_unserved:
            cause = f"its budget of 0 stops Karpenter, and {NO_CONTROLLER}"
            fix = f"{START_CONTROLLER}, or run `unmoor release {subject}`"
            yield cluster.make_finding("handover-unserved", subject, cause, fix, nodes)
        unknown = dict(unknown_values.list_unknown_values(pool))
        for cause, suggestion in unknown.items():
            if not (facts.is_manifests and suggestion):  # A misspelled manifest is invalid.
                yield cluster.make_finding("value-unknown", subject, cause, unknown_values.REMEDY)
        for found in list_differences(cluster, facts, name):
            if found.cause in unknown or (is_unserved and found.rule == "adopt-no-controller"):
                continue
            is_skipped = found.rule == "adopt-pool-unserved" and permission.is_handed_over(pool)
            rule = "handover-unserved" if is_skipped else found.rule
            impact = RULES[rule].impact if permission.is_handed_over(pool) else ""
            finding = cluster.make_finding(
                rule, subject, found.cause, found.remedy, found.nodes, impact=impact
            )
            yield _escalate(finding, is_frozen=any(found.cause == hold.cause for hold in holds))


def _escalate(finding: Finding, *, is_frozen: bool) -> Finding:
    """A pool that neither Karpenter nor unmoor disrupts fails the check."""
    return msgspec.structs.replace(finding, severity=Severity.ERROR) if is_frozen else finding


def _find_converted(view: View, name: str) -> NodePool | None:
    """Return the pool in the view, which renames it if a Provisioner has the same name."""
    pools = (pool for pool in view.sorted(NODE_POOLS) if pool.origin is Origin.NODE_POOL)
    return next((p for p in pools if p.template_labels.get(names.NODE_POOL) == name), None)


def _is_adoptable(pool: NodePool) -> bool:
    return not handover.why_unsupported(msgspec.to_builtins(pool))


def _check_provider(facts: HandoverFacts, pool: NodePool) -> Iterator[Difference]:
    if unserved := handover_state.describe_unserved(pool):
        yield make_difference("adopt-pool-unserved", *unserved)
    if names.KUBELET_COMPATIBILITY in pool.metadata.annotations:
        yield make_difference(
            "adopt-karpenter-too-old",
            f"it has Karpenter 1.0's annotation {names.KUBELET_COMPATIBILITY}, and replacements "
            "would be launched without those kubelet settings",
            "move the settings to the node class, remove the annotation, and upgrade Karpenter "
            "to 1.1 or newer",
        )
    elif facts.serves_v1beta1:
        yield make_difference(
            "adopt-karpenter-too-old",
            "the NodePool CRD serves v1beta1, so it is older than Karpenter 1.1, and the "
            "NodeClaim CRD of that version may reject every replacement",
            "upgrade Karpenter and its CRDs to 1.1 or newer",
        )
    if pool.node_class_ref and pool.node_class_ref.group == names.AUTO_MODE_GROUP:
        yield make_difference(
            "adopt-auto-mode",
            "it is not known whether EKS Auto Mode launches NodeClaims that a user creates",
            "check that a drifted node of the pool is replaced"
            if permission.is_handed_over(pool)
            else "adopt a test pool first, and check that a drifted node of it is replaced",
        )


def _check_fields(written: NodePool, pool: NodePool) -> Iterator[Difference]:
    for error in (*validate(pool), *list_blocking_errors(pool)):
        yield make_difference("adopt-pool-unsupported", error.cause, error.remedy)
    for cause in map(unknown_values.describe_field, written.unknown_fields):
        yield make_difference("adopt-pool-unsupported", cause, unknown_values.REMEDY)
    for cause in describe_ignored_values(written):
        yield make_difference("adopt-value-ignored", cause, "change the value, or upgrade unmoor")


def _check_pods(cluster: CheckContext, nodes: Iterable[Candidate]) -> Iterator[Difference]:
    """Report, by workload, the pods that keep their node under unmoor only."""
    view, kept = cluster.view, dict[Key, Difference]()
    work = running_work.RunningWork(view, cluster.moment)
    for candidate in (c for c in nodes if not is_kept_by_karpenter(cluster, c)):
        kept.update(_find_keeping_pods(view, work, candidate))
    for name, members in cluster.group_by_workload(view.all(PODS)[key] for key in kept).items():
        first = max((kept[pod.key] for pod in members), key=lambda found: found.unsafe)
        held = (pod.node_name for pod in members)
        yield make_difference(first.rule, f"{name}: {first.cause}", first.remedy, held)


def _check_surges(view: View, nodes: Iterable[Candidate]) -> Iterator[Difference]:
    """The user has asked for these surges, so they do not make the adoption unsafe.

    A surge by default ends in an eviction if it keeps failing, so only a blocked one counts.
    """
    if held := [
        pod.node_name
        for candidate in nodes
        if not candidate.node_claim.spec.termination_grace_period
        for pod in candidate.pods
        if (decision := surge_eligibility.decide(view, pod))
        if decision.keeps_node
        or (not decision.is_default and surge_eligibility.must_surge(view, pod))
    ]:
        cause = "a pod whose surge fails keeps its drifted node, while Karpenter never surges"
        remedy = (
            f'set {names.SURGE} to "{surge_eligibility.BEST_EFFORT}", or give the pool a '
            "terminationGracePeriod"
        )
        yield make_difference(SURGE_RULE, cause, remedy, held)


def _check_floors(cluster: CheckContext, nodes: Iterable[Candidate]) -> Iterator[Difference]:
    """Most clusters have a broken workload, so these holds do not make the adoption unsafe."""
    ctx, kept = HoldContext(cluster.view, cluster.moment, Method.DRIFT), list[Pod]()
    for candidate in (c for c in nodes if not is_kept_by_karpenter(cluster, c)):
        moves = ctx.build_move_context(candidate)
        for pod in ctx.list_evictable(candidate):
            move = decide(moves, pod)
            if move.action is MoveAction.KEEP and move.reason in REPLICA_REASONS:
                kept.append(pod)
    if kept:
        cause = (
            f"{join_limited(cluster.group_by_workload(kept))} cannot spare or replace a pod now, "
            "and so would keep a drifted node, which Karpenter would drain"
        )
        remedy = f"fix the failing pods, or annotate with {names.WORKLOAD_PROTECTION}=false"
        yield make_difference(FLOOR_RULE, cause, remedy, (pod.node_name for pod in kept))


def _check_claims(nodes: Iterable[Candidate]) -> Iterator[Difference]:
    pods = (pod for candidate in nodes for pod in candidate.pods)
    if held := [
        pod.node_name
        for pod in pods
        if any(claim.resource_claim_template_name for claim in pod.spec.resource_claims)
    ]:
        cause = (
            "unmoor moves pods with DRA claims, but Karpenter by default launches no node for "
            "one that is left pending"
        )
        remedy = "set IGNORE_DRA_REQUESTS=false for Karpenter, or keep spare devices"
        yield make_difference("adopt-claims-pending", cause, remedy, held)


def _check_sizes(cluster: CheckContext, nodes: Iterable[Candidate]) -> Iterator[Difference]:
    pods = (pod for candidate in nodes for pod in candidate.pods)
    if larger := [pod for pod in pods if replacement.describe_template_size(cluster.view, pod)]:
        cause = (
            "unmoor plans with the larger requests in the templates of "
            f"{join_limited(cluster.group_by_workload(larger))}, and Karpenter with those of the "
            "running pods"
        )
        held = (pod.node_name for pod in larger)
        yield make_difference("adopt-larger-pods", cause, replacement.TEMPLATE_SIZE_REMEDY, held)


def _check_node_count(pool: NodePool, nodes: Sequence[Candidate]) -> Iterator[Difference]:
    """Neither controller finds the best packing, and in a small pool one node shows on the bill."""
    if 1 < len(nodes) <= MAX_SMALL_POOL_NODES and not permission.is_handed_over(pool):
        yield make_difference(
            "adopt-small-pool",
            f"it has only {len(nodes)} nodes, so single commands matter; unmoor runs them "
            "in another order than Karpenter and skips those that save less than "
            "unmoor.evictionCost",
            "run `unmoor plan` to compare the two results",
        )


def _check_spot_zones(
    cluster: CheckContext, pool: NodePool, nodes: Iterable[Candidate]
) -> Iterator[Difference]:
    """Karpenter launches in the cheapest zone, and only spot prices differ between zones."""
    pins = (r.values for r in pool.requirements if r.key == names.ZONE and r.operator == IN)
    if permission.is_handed_over(pool) or any(len(zones) == 1 for zones in pins):
        return
    spot = (c for c in nodes if c.node.metadata.labels.get(names.CAPACITY_TYPE) == names.SPOT)
    if replicas := [pod for c in spot for pod in c.pods if find_spread_workload(cluster.view, pod)]:
        cause = (
            f"unmoor pays up to {MAX_ZONE_MARKUP - 1:.0%} more for a spot node in another zone if "
            f"that separates the replicas of {join_limited(cluster.group_by_workload(replicas))}"
        )
        remedy = "run `unmoor plan --prices FILE` with real spot prices to see the cost"
        yield make_difference("adopt-spot-zones", cause, remedy, (p.node_name for p in replicas))


def is_kept_by_karpenter(cluster: CheckContext, candidate: Candidate) -> bool:
    """Return whether an annotation keeps the node from drifting for good, also under Karpenter."""
    if do_not_disrupt.get_node_protection(candidate.node, candidate.node_claim):
        return True
    return not candidate.node_claim.spec.termination_grace_period and any(
        pod.metadata.annotations.get(names.DO_NOT_DISRUPT) == names.TRUE
        for pod in cluster.view.pods_on(candidate.node.name)
        if not pod.is_terminal
    )


def _find_keeping_pods(
    view: View, work: running_work.RunningWork, candidate: Candidate
) -> Iterator[tuple[Key, Difference]]:
    """Yield the pods for which unmoor would keep the node if it drifted, and Karpenter not."""
    keeps, limit_s = "adopt-pod-keeps-node", max_wait.get_limit_s(view, candidate.node)
    limit = "without a limit" if limit_s is None else f"for up to {format_duration(limit_s)}"
    wait = f"so a drifted node waits {limit}"
    running = [pod for pod in candidate.pods if not pod.is_deleting]
    for hold in work.find_holds(candidate.node, running, Method.DRIFT):
        rule = keeps if limit_s is None else "adopt-work-delays-node"
        remedy = f"if its pods never finish, lower {max_wait.SETTING}"
        yield hold.pod.key, make_difference(rule, f"{hold.cause}, {wait}", remedy)
    for pod in candidate.pods:
        if pod.is_do_not_evict:
            cause = f"its pods have the annotation {names.DO_NOT_EVICT}, which only unmoor honors"
            remedy = f"remove it, or replace it with {names.DO_NOT_DISRUPT}"
            yield pod.key, make_difference(keeps, cause, remedy)
        elif cause := unsimulated.describe_other_scheduler(view, pod):
            yield pod.key, make_difference(keeps, f"{cause}, {wait}", unsimulated.SCHEDULER_REMEDY)
        elif gap := unsimulated.find_gap(view, pod):
            yield pod.key, make_difference(keeps, f"{gap.cause}, {wait}", gap.remedy)


def _check_limits(
    cluster: CheckContext, facts: HandoverFacts, pool: NodePool, nodes: Sequence[Candidate]
) -> Iterator[Difference]:
    """Report nodes whose pods fit neither a node within the limits nor another pool."""
    view = cluster.view
    types = {
        c.node.name: c.node.metadata.labels.get(names.INSTANCE_TYPE, "") for c in nodes if c.pods
    }
    full = {
        name
        for name in offerings.get_types_by_name(view).keys() & types.values()
        if limits.find_over_limits(view, [ReplacementSpec(name, pool.name, instance_types=(name,))])
    }
    # A smaller node may be stuck too, if its pods need a larger replacement or one in each zone.
    tight = list(types) if full else []
    stuck, unadopted = [], set[str]()
    for name, pools in _find_replacement_pools(cluster, nodes, tight):
        missing = [p.display_ref for p in pools or () if not _will_be_adopted(facts, pool, p)]
        unadopted.update(missing)
        if pools is None or missing:
            stuck.append(name)
    if stuck:
        too_large = format_names(sorted(full.intersection(map(types.get, stuck)) or full))
        remedy = "raise spec.limits by at least the largest node"
        if unadopted:
            remedy += f", or first adopt {format_names(sorted(unadopted))}, which has room"
        yield make_difference(
            "adopt-limit-reached",
            f"spec.limits leaves no room for another {too_large}, "
            "and unmoor launches a replacement only if it fits beside the old node",
            remedy,
            stuck,
        )


def _find_replacement_pools(
    cluster: CheckContext, members: Sequence[Candidate], node_names: Sequence[str]
) -> Iterator[tuple[str, list[NodePool] | None]]:
    """Yield, for each node, the pools that launch for its pods if all ``members`` have drifted.

    The list is None if the pods fit nowhere.
    """
    if not node_names:
        return
    view = cluster.view.freeze()
    view.identity = msgspec.structs.replace(view.identity, reports_beside=True)
    simulation = FocusedContext(view, cluster.moment).without_outages().simulation
    simulation = simulation and simulation.with_cordoned({c.node.name for c in members})
    # Reports take a pool without conditions as Ready, but the controller launches nothing in it.
    # If no pool has conditions, the input is a set of manifests, so all pools count.
    with_status = {pool.name for pool in view.sorted(NODE_POOLS) if pool.status.conditions}
    if simulation and with_status:
        templates = (t for t in simulation.state.templates if t.node_pool in with_status)
        simulation = simulation.with_templates(templates)
    for name in node_names:
        outcome = simulation.simulate_removal([name]) if simulation else None
        if (
            outcome
            and outcome.is_feasible
            and not limits.find_over_limits(view, outcome.node_claims)
        ):
            yield name, [p for new in outcome.node_claims if (p := view.node_pool(new.node_pool))]
        else:
            yield name, None


def _will_be_adopted(facts: HandoverFacts, pool: NodePool, other: NodePool) -> bool:
    name = other.template_labels.get(names.NODE_POOL)
    return other.name == pool.name or name in facts.adopting or permission.is_handed_over(other)


def _check_deletion_costs(
    view: View, pool: NodePool, nodes: Iterable[Candidate]
) -> Iterator[Difference]:
    """Karpenter writes a node's rank, from -1 down, on its pods only while a budget has room."""
    if permission.is_handed_over(pool):
        return
    ranks = {str(-rank) for rank in range(1, len(view.all(NODES)) + 1)}
    ranked = [
        candidate.node.name
        for candidate in nodes
        if any(p.metadata.annotations.get(names.POD_DELETION_COST) in ranks for p in candidate.pods)
    ]
    if ranked:
        yield make_difference(
            "adopt-no-deletion-costs",
            f"its pods have values of {names.POD_DELETION_COST} like those of Karpenter's feature "
            "PodDeletionCostManagement, which writes none in an adopted pool",
            "leave the pool to Karpenter if you rely on that feature",
            ranked,
        )


def _check_prices(
    view: View, facts: HandoverFacts, pool: NodePool, nodes: Iterable[Candidate]
) -> Iterator[Difference]:
    pricer, ref = NodePricer(view), None if facts.has_price_list else pool.node_class_ref
    unpriced = [c.node for c in nodes if pricer.get_price(c.node) is None]
    remedy = "give the controller a list of instance types and prices with --prices"
    if unpriced:
        types = {node.metadata.labels.get(names.INSTANCE_TYPE, "unknown") for node in unpriced}
        cause = f"no price is known for {format_names(sorted(types))}, so such nodes are not "
        cause += "replaced with cheaper ones"
        yield make_difference("adopt-no-prices", cause, remedy, (node.name for node in unpriced))
    elif ref and not pool.is_aws and ref.kind != karpenter_v1.AUTO_MODE_CLASSES.kind:
        cause = f"its node class is of kind {ref.kind}, for which unmoor has no catalog of its own"
        yield make_difference("adopt-no-prices", cause, remedy)


def _check_types(cluster: CheckContext, pool: NodePool) -> Iterator[Difference]:
    if gap := unknown_types.describe_gap(cluster.ctx, pool.name):
        yield make_difference("adopt-types-unknown", gap, unknown_types.REMEDY)


def _check_overlays(view: View, facts: HandoverFacts, pool: NodePool) -> Iterator[Difference]:
    if pool.is_aws and not facts.has_price_list and (problem := describe_pool_overlays(view)):
        yield make_difference("adopt-overlay-prices", *problem)


def _check_spot_prices(view: View, facts: HandoverFacts, pool: NodePool) -> Iterator[Difference]:
    if facts.spot_prices is None or facts.spot_prices == price_status.REAL:
        return
    if not estimated_prices.may_launch_spot(view, pool):
        return
    if facts.spot_prices:
        problem = price_status.parse_annotation(facts.spot_prices).problem
        cause = "the controller has only estimated spot prices"
        if problem:
            cause += f" ({truncate_text(problem, MAX_PROBLEM_CHARS)})"
        remedy = "let the controller read Karpenter's prices, or give it --prices or --cloud aws"
    else:
        cause = "no controller has reported real spot prices yet"
        remedy = "start the controller or an observer, which reads them from Karpenter on AWS"
    effect = "without real ones, consolidation neither launches nor replaces spot nodes"
    yield make_difference("adopt-spot-prices-estimated", f"{cause}; {effect}", remedy)


def _check_settings(cluster: CheckContext, pool: NodePool) -> Iterator[Difference]:
    """Report the user's own instructions that stop unmoor, but did not stop Karpenter."""
    view, moment, held = cluster.view, cluster.moment, []
    if paused := pause.get_cluster_pause(view, moment):
        held.append((f"the cluster is {paused}", f"remove the setting {pause.SETTING}"))
    if paused := pause.get_annotated_pause(pool, moment):
        held.append((f"it is {paused}", f"remove its annotation {names.PAUSED}"))
    if pause.has_observe_annotation(pool):
        held.append(("it is only observed", f"remove its annotation {names.OBSERVE}"))
    if view.settings.observe:
        cause = f"these methods are only observed: {join_limited(sorted(view.settings.observe))}"
        held.append((cause, f"remove the setting {observe_mode.SETTING}"))
    if view.settings.drift_enabled is False:
        held.append(("drift is turned off", "remove the setting featureGates.driftEnabled"))
    held += [(c, "remove that setting") for c in circuit_breakers.check_apply_only_mode(view)]
    for cause, remedy in held:
        yield make_difference("adopt-disruption-held", cause, remedy)


def _check_overrides(view: View) -> Iterator[Difference]:
    """Report the settings that contradict an option of Karpenter's Deployment."""
    own, karpenter = view.settings, view.settings.karpenter
    for key, value, option in (
        ("unmoor.spotToSpot", own.spot_to_spot, karpenter.spot_to_spot),
        ("unmoor.preferencePolicy", own.preference_policy, karpenter.preference_policy),
    ):
        if None not in {value, option} and value != option:
            cause = (
                f"{key} is {BY_KEY[key].text(own)}, unlike that option of Karpenter's Deployment"
            )
            yield make_difference("adopt-option-overridden", cause, f"remove the setting {key}")


def _check_dropped_options(view: View) -> Iterator[Difference]:
    """Report the options of Karpenter's simulation that unmoor does not follow."""
    if view.settings.karpenter.predicts_requests:
        yield make_difference(
            "adopt-option-ignored",
            "Karpenter's feature gate PredictionEnabled sizes moved pods by their VPA "
            "recommendations, which unmoor does not read",
            "keep spare room with a CapacityBuffer, or leave the pool to Karpenter",
        )
    if view.settings.karpenter.has_scheduler_config:
        yield make_difference(
            "adopt-option-ignored",
            "Karpenter's SCHEDULER_CONFIG gives pods default topology spread constraints, which "
            "unmoor does not apply",
            "put the constraints into the pod templates, or leave the pool to Karpenter",
        )


def _check_controllers(view: View, facts: HandoverFacts) -> Iterator[Difference]:
    if facts.has_controller is False:
        yield make_difference("adopt-no-controller", NO_CONTROLLER, START_CONTROLLER)
    status = facts.karpenter
    if status is None or status.state == "alive" or not view.settings.require_karpenter_lease:
        return
    remedy = "check that Karpenter is running"
    if status.state == "absent":
        remedy += f"; if your cloud provider runs it, set {permission.LEASE_SETTING} to false"
    yield make_difference("adopt-no-karpenter-lease", status.message, remedy)


def _check_source(facts: HandoverFacts, pool: NodePool) -> Iterator[Difference]:
    metadata = facts.metadata.get(pool.name) or msgspec.to_builtins(pool.metadata)
    applier = gitops.find_budgets_applier(metadata)
    tool = gitops.find_tool(metadata) or applier
    if tool and not gitops.is_annotation_applied(metadata, names.ADOPTED):
        cause = f"{tool} manages the pool, and the handover is not known to be in its source"
        if applier:
            cause += "; its manifest has budgets, so the next apply conflicts or ends the adoption"
        yield make_difference(
            "adopt-gitops",
            cause,
            f"put the output of `unmoor adopt {pool.display_ref} --print-patch` there",
        )
