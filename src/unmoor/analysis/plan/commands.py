"""Describes a command for a plan: its duration, budgets, risks and savings."""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from math import ceil

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from unmoor.analysis import surge_advice
from unmoor.analysis.plan import architectures, forced_drains, lost_data, lost_work, schema
from unmoor.analysis.plan.command_length import estimate_duration_s, waits_for_replicas
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import BudgetUse, PlanMove, PlanRisk, RiskKind
from unmoor.drain import pods
from unmoor.drain.durations.batch_limits import count_pdb_use
from unmoor.drain.durations.pod_times import Bound
from unmoor.drain.facts import availability
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.batches import goes_down
from unmoor.drain.facts.floor import get_floor_if_limiting
from unmoor.drain.pdbs import leaders, pdb_checks, pdb_deadlock
from unmoor.drain.recovery.displaced_pods import list_to_evict
from unmoor.drain.surges import surge_eligibility, surge_refusals
from unmoor.drain.workloads import workload_health
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import kinds, names, resources
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.meta import Key, OwnerReference, parse_key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.duration import format_duration
from unmoor.model.formatting import HOURS_PER_MONTH
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy.context import unsimulated
from unmoor.policy.context.bill import Bill, read_bill
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.cost import get_disruption_cost
from unmoor.policy.cost.savings import compute_saving_usd_per_h, sum_usd
from unmoor.policy.drift import rollout
from unmoor.policy.expiration.ending_blocks import EndingBlocks
from unmoor.policy.holds import budget_accounting
from unmoor.policy.jobs import job_failure, pod_progress, running_work
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.schedules.durations import get_max_stop_s
from unmoor.policy.types import Candidate, Command
from unmoor.steps.verdict import EVENTUAL_METHODS, Method

MONEY_DIGITS = 6


def round_hourly(usd: float | None) -> float | None:
    """Round an hourly amount, so that summation order does not affect the output."""
    return None if usd is None else round(usd, MONEY_DIGITS) + 0.0


def to_monthly(usd_per_h: float | None) -> float | None:
    return None if usd_per_h is None else round(usd_per_h * HOURS_PER_MONTH, 2) + 0.0


def execute_and_describe(
    projection: Projection,
    command: Command,
    start_s: float,
    *,
    is_estimate: bool,
    deadlocked_pdb: str = "",
    stored: Disruption | None = None,
) -> schema.PlanCommand:
    """Apply a command to the projection and describe it. The plan begins at ``start_s`` 0."""
    nodes = [*filter(None, (projection.node(ref.name) for ref in command.nodes))]
    command = lost_data.without_stranded_pods(projection, command)
    pods_by_node = {node.name: _list_evictable(projection, node) for node in nodes}
    displaced = {d.node.name: tuple(list_to_evict(projection, [d])) for d in command.partial_drains}
    evicted = {pod.key: pod for group in (displaced | pods_by_node).values() for pod in group}
    candidates = _build_candidates(projection, displaced | pods_by_node)
    held = [*forced_drains.find_deleted_unready(projection, command, candidates)]
    deleted = {parse_key(pod.risk.pod) for pod in held if pod.risk}
    pdb_use = _get_pdb_use(projection, command, [p for k, p in evicted.items() if k not in deleted])
    budgets = (*_get_node_budget_use(projection, command, candidates), *pdb_use)
    evictions = [(n, pod) for pod in evicted.values() if (n := projection.node(pod.node_name))]
    held += forced_drains.find_held_pods(projection, command, candidates, deadlocked_pdb)
    held += lost_work.find_awaited_pods(projection, command, nodes)
    risks = (*(pod.risk for pod in held if pod.risk), *_list_risks(projection, command, evictions))
    cost = sum(get_disruption_cost(candidate, projection.moment) for candidate in candidates)
    drained, held_s = [*chain(*pods_by_node.values())], [pod.wait_s for pod in held]
    usual_s = estimate_duration_s(projection, command, drained, held_s, Bound.USUAL)
    duration_s = estimate_duration_s(projection, command, drained, held_s, Bound.LONGEST)
    bill = read_bill(projection, projection.moment.wall)
    worst_case_saving = compute_saving_usd_per_h(projection, command, bill)
    stage, bake_s = _get_stage(projection, command)
    launched = projection.execute(command, duration_s, stored)
    saving, list_saving = _get_savings(projection, bill, nodes, [*launched.values()])
    removed = [candidate for candidate in candidates if candidate.node.name in pods_by_node]
    moves = tuple(_describe_moves(projection, command, evicted, launched))
    risks += tuple(architectures.find_risks(projection, evictions, moves))
    return schema.PlanCommand(
        method=str(command.method),
        reason=command.cause or command.reason,
        nodes=tuple(pods_by_node),
        node_refs=command.nodes,
        replacements=tuple(_describe_replacements(projection, command, launched)),
        moves=moves,
        saving_per_hour=round_hourly(saving),
        saving_per_month=to_monthly(saving),
        worst_case_saving_per_hour=round_hourly(worst_case_saving),
        disruption_cost=round(cost, 3),
        budgets=budgets,
        risks=(*risks, *_find_idle_reservations(projection, removed, launched.values())),
        is_estimate=is_estimate,
        start_seconds=round(start_s),
        duration_seconds=duration_s,
        usual_duration_seconds=usual_s,
        stage=stage,
        bake_seconds=bake_s,
        list_saving_per_hour=list_saving,
        is_repack=command.is_repack,
        partial_drains=tuple(_describe_partial_drains(command, evicted)) or UNSET,
    )


def _build_candidates(view: View, pods_by_node: Mapping[str, tuple[Pod, ...]]) -> list[Candidate]:
    return [
        Candidate(node, claim, pool, pods_by_node[node.name])
        for node in filter(None, map(view.node, pods_by_node))
        if (claim := view.node_claim_for_node(node))
        and (pool := view.node_pool(node.node_pool_name))
    ]


def _get_savings(
    view: Projection, bill: Bill | None, removed: Sequence[Node], launched: Sequence[Node]
) -> tuple[float | None, float | UnsetType]:
    """Return the saving, and the saving at list prices if there are commitments."""
    old, new = (sum_usd(map(view.get_price, group)) for group in (removed, launched))
    if old is None or new is None:
        return None, UNSET
    if bill is None:
        return old - new, UNSET
    return bill.get_saving(removed, map(bill.get_charge, launched)), round(old - new, MONEY_DIGITS)


def _list_evictable(view: Projection, node: Node) -> tuple[Pod, ...]:
    timeouts = pods.get_stuck_timeouts(view)
    return pods.filter_evictable(view.pods_on(node.name), view.moment, timeouts)


def _find_idle_reservations(
    view: Projection, removed: Sequence[Candidate], launched: Iterable[Node]
) -> Iterator[PlanRisk]:
    """Yield a risk for each node whose pods leave a reservation that no replacement enters."""
    entered = capacity_reservations.count_used(node.metadata.labels for node in launched)
    ending = EndingBlocks(view, view.moment.wall).get_offerings()
    for candidate in removed:
        labels, pool = candidate.node.metadata.labels, candidate.node_pool
        name = capacity_reservations.get_node_reservation(labels)
        entered[name] -= 1
        if name and candidate.pods and entered[name] < 0 and name not in ending:
            until = (
                "consolidation moves pods back or a new node is launched in it"
                if pool.is_consolidation_enabled
                else f"a new node is launched in it, since {pool.display_name} does not consolidate"
            )
            message = (
                f"it leaves the reservation of {labels.get(names.INSTANCE_TYPE)} in "
                f"{labels.get(names.ZONE)}, which stays billed while idle, until {until}"
            )
            yield PlanRisk(RiskKind.IDLE_RESERVATION, "/".join(candidate.pods[0].key), message)


def _get_stage(view: Projection, command: Command) -> tuple[str | UnsetType, int | UnsetType]:
    """Return the command's stage in a rollout, and the bake time that follows it."""
    pools = filter(None, map(view.node_pool, rollout.get_revisions(view, command)))
    stages = {s.stage for pool in pools if (s := rollout.get_rollout(view, pool, view.moment))}
    if rollout.Stage.CANARY in stages:
        bake_s = ceil(view.settings.drift_bake_time_s) if command.replacements else UNSET
        return str(rollout.Stage.CANARY), bake_s
    return (str(rollout.Stage.WAVE) if rollout.Stage.WAVE in stages else UNSET), UNSET


def _describe_replacements(
    view: Projection, command: Command, launched: Mapping[str, Node]
) -> Iterator[schema.PlanReplacement]:
    for node_claim in command.replacements:
        node = launched[node_claim.name]
        described = describe_replacement(
            view, node, node_claim.instance_types, node_claim.requirements, node_claim.requests
        )
        yield replace(described, has_unknown_type=node_claim.has_unknown_type or UNSET)


def _describe_moves(
    view: Projection, command: Command, evicted: Mapping[Key, Pod], launched: Mapping[str, Node]
) -> Iterator[PlanMove]:
    for key, to in command.plan.placements.items():
        if key in evicted:  # The others are pending pods nominated to these nodes.
            destination = launched[to].name if to in launched else to
            size = pod_requests(predict_replacement(view, evicted[key]))
            cpu, memory = size.get(resources.CPU, 0), size.get(resources.MEMORY, 0)
            yield PlanMove("/".join(key), destination, evicted[key].node_name, cpu, memory)


def _describe_partial_drains(
    command: Command, evicted: Container[Key]
) -> Iterator[schema.PlanPartialDrain]:
    """The predicted placements may give the room to other pods than those of the search did."""
    for drained in command.partial_drains:
        name, placements = drained.node.name, command.plan.placements.items()
        arriving = tuple("/".join(key) for key, to in placements if to == name and key in evicted)
        yield schema.PlanPartialDrain(name, drained.node, tuple(drained.pods), arriving)


def find_pending_risks(
    command: schema.PlanCommand, unschedulable: Container[Key]
) -> Iterator[PlanRisk]:
    """Yield a risk for each moved pod that fits when bin packed, but that kube-scheduler may leave
    Pending.
    """
    for move in command.moves:
        if parse_key(move.pod) in unschedulable:
            message = (
                f"it fits on {move.to} if all pods move as listed, but kube-scheduler may place "
                "the others so that it stays Pending"
            )
            yield PlanRisk(RiskKind.MAY_STAY_PENDING, move.pod, message)


def describe_replacement(
    projection: Projection,
    node: Node,
    types: Iterable[str],
    requirements: Requirements,
    requests: Resources,
) -> schema.PlanReplacement:
    """Describe a launched node. ``types`` are the other types that the cloud could pick."""
    labels = node.metadata.labels
    return schema.PlanReplacement(
        name=node.name,
        node_pool=node.node_pool_name,
        instance_types=tuple(dict.fromkeys((labels[names.INSTANCE_TYPE], *types))),
        zone=labels[names.ZONE],
        capacity_type=labels[names.CAPACITY_TYPE],
        price_per_hour=projection.get_price(node),
        requirements=requirements.to_api(),
        requests=resources.render(requests),
    )


def _get_node_budget_use(
    projection: Projection, command: Command, candidates: Sequence[Candidate]
) -> Iterator[BudgetUse]:
    candidates = [c for c in candidates if not budget_accounting.is_free_to_remove(c)]
    for spec in select_methods({command.method}):
        used = Counter(candidate.node_pool.name for candidate in candidates)
        remaining = budget_accounting.get_allowed_disruptions(
            DisruptionContext(projection, projection.moment), candidates, spec.budget_reason
        )
        for name, allowed in sorted(remaining.items()):
            yield BudgetUse(projection.pool_terms(name).kind, name, used[name], allowed)


def _get_pdb_use(view: View, command: Command, evicted: Sequence[Pod]) -> Iterator[BudgetUse]:
    for pdb, used in count_pdb_use(view, evicted):
        allowed = pdb.status.disruptions_allowed
        covered = [pod for pod in evicted if pdb in pdb_checks.get_consumed_pdbs(view, pod)]
        needs_surge = (
            allowed <= 0
            and command.method is not Method.TERMINATION
            and all(surge_eligibility.passes_pdb(view, pod, pdb) for pod in covered)
        )
        needs_switchover = bool(leaders.list_leaders(view, covered, command.method))
        name = "/".join(pdb.key)
        yield BudgetUse(
            kinds.PDBS.kind, name, used, allowed, needs_surge or UNSET, needs_switchover or UNSET
        )


def _list_risks(
    view: Projection, command: Command, evictions: Sequence[tuple[Node, Pod]]
) -> Iterator[PlanRisk]:
    by_owner = Counter(pod.metadata.controller for _, pod in evictions)
    yield from lost_data.find_risks(view, command)
    yield from lost_work.find_broken_gangs(view, [pod for _, pod in evictions])
    yield from _find_lost_majorities(view, command, (pod for _, pod in evictions))
    yield from forced_drains.find_missed_turns(view, command, evictions)
    ready_replicas = lost_data.count_ready_replicas(view, command)
    for node, pod in evictions:
        for kind, message in _find_risks(
            view, command, node, pod, by_owner[pod.metadata.controller]
        ):
            is_outage = kind is RiskKind.SINGLE_REPLICA and command.method is not Method.TERMINATION
            can_surge = is_outage and not surge_refusals.find_refusal(view, pod)
            can_surge = can_surge and surge_eligibility.suits_default(view, pod)
            ready = ready_replicas.get(pod.key) if kind is RiskKind.UNSCHEDULABLE else None
            yield PlanRisk(
                kind,
                "/".join(pod.key),
                message,
                can_surge=can_surge or UNSET,
                ready_replicas=ready or UNSET,
            )


def _find_lost_majorities(
    view: Projection, command: Command, evicted: Iterable[Pod]
) -> Iterator[PlanRisk]:
    """Yield a risk for each quorum of three or more that falls to half of them or fewer."""
    members: dict[workload_health.Workload, list[Pod]] = {}
    for pod in evicted:
        workload = workload_health.get_workload(view, pod)
        if workload and workload.majority and workload_health.is_serving(view, pod):
            members.setdefault(workload, []).append(pod)
    for workload, moved in members.items():
        replicas, serving = workload.desired, workload.count_serving(view)
        at_once, cause = _count_away(view, command, workload, moved)
        if serving - at_once < workload.majority <= serving:
            message = (
                f"{workload} falls to {serving - at_once} of {replicas} ready replicas, because "
                f"{cause}; for a quorum, give it a PDB with minAvailable: {workload.majority}"
            )
            yield PlanRisk(RiskKind.MAJORITY_LOST, "/".join(moved[0].key), message)


def _count_away(
    view: Projection, command: Command, workload: workload_health.Workload, moved: Sequence[Pod]
) -> tuple[int, str]:
    """Return how many of these serving members of a quorum are away at once, and why."""
    by_pdbs = [
        (pdb.status.disruptions_allowed, f"PDB {'/'.join(pdb.key)} allows that")
        for pdb in pdb_checks.get_pdbs(view, moved[0])
    ]
    by_floor = _count_above_floor(view, command, workload, moved)
    return min([*by_pdbs, by_floor], key=lambda limit: limit[0])


def _count_above_floor(
    view: Projection, command: Command, workload: workload_health.Workload, moved: Sequence[Pod]
) -> tuple[int, str]:
    cause = _explain_short_wait(view, command, moved[0])
    if cause or (floor := get_floor_if_limiting(view, moved[0])) is None:
        return len(moved), cause or "its pods move together"
    replicas = availability.measure(view, workload, floor.min_ready_s, view.moment)
    spare = replicas.count(ReplicaState.AVAILABLE) - floor.pods
    if spare > 0 or replicas.moving:
        return min(spare, len(moved)), f"its maxUnavailable is {floor.batch_size}"
    return 1, "the command does not wait any longer for its other pods"


def _find_outage(
    view: Projection, command: Command, pod: Pod, owner_evictions: int
) -> Iterator[tuple[RiskKind, str]]:
    """Yield the worst consequence of the pod's eviction for its workload, if there is one."""
    owner = pod.metadata.controller
    if pod.is_released:
        return  # Its ReplicaSet has already created its replacement.
    if owner is None:
        message = "it has no controller, so it is not recreated after eviction"
        yield (RiskKind.BARE_POD, "; ".join((message, *_describe_deadlocks(view, command, pod))))
    elif failure := job_failure.describe_job_failure(view, pod, owner_evictions):
        yield RiskKind.JOB_FAILS, f"{failure}, so no replacement pod is created"
    elif no_retry := running_work.describe_no_retry(view, pod):
        yield RiskKind.JOB_FAILS, f"{no_retry}, and its work is lost"
    elif pod.key not in command.plan.placements:
        yield (
            RiskKind.UNSCHEDULABLE,
            "it fits on no existing or new node, so its replacement stays Pending",
        )
    elif missed := job_failure.describe_missed_deadline(view, pod, view.moment):
        yield RiskKind.JOB_FAILS, missed
    elif pod.runs_to_completion:
        if pod_progress.has_work_to_lose(view, pod, view.moment):
            yield RiskKind.WORK_LOST, lost_work.describe_restart(view, pod)
    else:
        yield from _find_downtime(view, command, pod, owner)


def _find_risks(
    view: Projection, command: Command, node: Node, pod: Pod, owner_evictions: int
) -> Iterator[tuple[RiskKind, str]]:
    """Yield a pod's risks. The command evicts ``owner_evictions`` pods of the same controller."""
    yield from _find_outage(view, command, pod, owner_evictions)
    yield from ((RiskKind.NOT_SIMULATED, gap) for gap in unsimulated.list_gaps(view, pod))
    stays = any(drained.node.name == node.name for drained in command.partial_drains)
    grace_s = pod.grace_s if stays else min(pod.grace_s, get_max_stop_s(view, view.moment, [node]))
    if grace_s < pod.grace_s:
        requested, available = format_duration(pod.grace_s), format_duration(grace_s)
        message = f"its grace period is {requested}, but the drain deadline leaves {available}"
        yield RiskKind.CUT_OFF, message
    elif grace_s >= lost_work.LONG_GRACE_S:
        yield (
            RiskKind.LONG_GRACE,
            f"it may take {format_duration(pod.grace_s)} to stop, and the drain waits",
        )
    is_moved = pod.key in command.plan.placements
    if is_moved and pod.metadata.controller and (claims := get_claim_names(pod)):
        yield RiskKind.VOLUME_MOVES, f"it starts only after claim {', '.join(claims)} is reattached"
    if pods.tolerates_cordon(pod):
        message = "it tolerates the cordon, so its replacement may return here and be evicted again"
        yield RiskKind.MAY_RETURN, message
    for preference in command.plan.relaxed.get(pod.key, ()):
        yield RiskKind.PREFERENCE_RELAXED, f"relaxed preference: {preference}"


def _describe_deadlocks(projection: Projection, command: Command, bare_pod: Pod) -> Iterator[str]:
    """Yield a message for each PDB that evicting ``bare_pod`` would leave blocking the drain
    forever.

    Only a manual node deletion starts such a drain, since no disruption method takes these nodes.
    """
    get_pdbs = partial(pdb_checks.get_pdbs, projection)
    if command.method is Method.TERMINATION:
        node_pods = (pod for node in command.nodes for pod in projection.pods_on(node.name))
        deadlocked = pdb_deadlock.find_deadlocked_pdbs(
            [pod for pod in node_pods if not pod.is_daemon_or_static], get_pdbs
        )
        yield from (
            str(pdb_deadlock.explain_deadlock(pdb))
            for pdb in deadlocked
            if pdb in get_pdbs(bare_pod)
        )


def _find_downtime(
    view: Projection, command: Command, pod: Pod, owner: OwnerReference
) -> Iterator[tuple[RiskKind, str]]:
    """Yield a risk if the pod's workload has no ready pod while the command moves it."""
    if not workload_health.is_serving(view, pod):
        return
    is_complete = workload_health.is_complete(view, pod)
    if not is_complete and (failure := workload_health.find_start_failure(view, pod, view.moment)):
        yield RiskKind.CANNOT_START, f"its successor does not become ready: {failure}"
        return
    # A deleted node is drained without a command, and so without surges.
    is_voluntary = command.method is not Method.TERMINATION
    if is_voluntary and surge_eligibility.will_surge(view, pod):
        return
    workload = f"{owner.qualified_kind} {owner.name}"
    found = workload_health.get_workload(view, pod)
    # The members of a quorum may each have a StatefulSet, while revisions may serve other clients.
    owned = found.list_pods(view) if found and found.is_quorum else view.pods_owned_by(owner.uid)
    others = (p for p in owned if p is not pod and workload_health.is_serving(view, p))
    if (sibling := next(others, None)) is None or goes_down(view, pod):
        message = f"the only ready pod of {workload}, which is down while the pod moves"
        if is_voluntary and surge_advice.can_offer(view, pod):
            message += f"; {surge_advice.ACTION}"
        elif is_voluntary:
            message += surge_advice.describe_refusal(view, pod)
        yield RiskKind.SINGLE_REPLICA, message
    elif (cause := _explain_short_wait(view, command, pod)) and not pdb_checks.get_pdbs(view, pod):
        nodes = {ref.name for ref in command.nodes}
        if sibling.node_name in nodes and all(other.node_name in nodes for other in others):
            message = (
                f"all ready pods of {workload} are evicted together, because no PDB selects them "
                f"and {cause}"
            )
            yield RiskKind.ALL_REPLICAS, message


def _explain_short_wait(view: Projection, command: Command, pod: Pod) -> str:
    """Say why a last replica would be evicted before another one is ready, or return ""."""
    if not waits_for_replicas(view, command):
        return "the drain of a deleted node waits only for PDBs"
    if workload_health.is_opted_out(view, pod):
        return f"{names.WORKLOAD_PROTECTION} is false"
    workload = workload_health.get_workload(view, pod)
    if workload and (claim := workload_health.find_claim_of_all_replicas(view, pod, workload)):
        return f"they share the ReadWriteOnce claim {claim}"
    if (wait_s := view.settings.last_replica_wait_s) is None:
        return f"{LAST_REPLICA_WAIT} is off"
    if command.method not in EVENTUAL_METHODS or not view.settings.is_set(LAST_REPLICA_WAIT):
        return ""
    if (usual_s := workload_health.get_start_time(view, pod).usual_s) <= wait_s:
        return ""
    needed, limit = format_duration(usual_s), format_duration(wait_s)
    return f"they need {needed} to start, but {LAST_REPLICA_WAIT} is {limit}"
