"""Revalidates a command of a saved plan against the controller's checks and the plan.

Validation never selects nodes or instance types that the plan does not name.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec
from msgspec.structs import replace

from unmoor.analysis.plan import lost_data
from unmoor.analysis.plan.schema import PlanCommand, PlanDocument, PlanReplacement, RiskKind
from unmoor.drain.deadlines import forced_drain
from unmoor.drain.recovery import displaced_pods
from unmoor.engine.results import NewNodeClaim, placeholder_name
from unmoor.engine.results import SchedulingResult as Placement
from unmoor.engine.scheduling.nodes import filter_available
from unmoor.lifecycle.disruption import record
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model import resources
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import (
    DisruptedNode,
    Disruption,
    DisruptionPhase,
    DisruptionSpec,
    PartialDrain,
)
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import Moment
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.commands import held_nodes, validation
from unmoor.policy.consolidation import partial_drains
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation, diagnose
from unmoor.policy.cost.removal import Removal
from unmoor.policy.holds import local_data, table
from unmoor.policy.holds.find import find_open_breakers
from unmoor.policy.methods.registry import (
    MethodSpec,
    get_method_spec,
    revalidate_nodes,
)
from unmoor.policy.replacement import rolling_replacement, static_replacement, unknown_types
from unmoor.policy.replacement.rolling_replacement import RollingMethod
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection import backoff
from unmoor.policy.selection.eligibility import OVERRIDES
from unmoor.policy.types import Candidate, CandidateResult, Command, RemovalRejection
from unmoor.steps.verdict import Ends, Method, Reason, Verdict

GENERATE_NAME_CHARS = 58
"""The API server truncates ``generateName`` to this length."""
_SUFFIXES = {"StatefulSet": "[0-9]+", "Job": "([0-9]+-)?[a-z0-9]+"}
_TRANSIENT_REASONS = frozenset(
    {
        Reason.TTL_NOT_EXPIRED,
        Reason.NOT_EMPTY,
        Reason.NOT_EXPIRED,
        Reason.LOW_SAVINGS_OR_COOLDOWN,
        Reason.PDB_BLOCKED,
    }
)
"""What an earlier command of the plan causes for a while. A PDB's status may lag behind it."""


class PreconditionError(Exception):
    """A precondition of the plan is not met. ``is_transient`` means that waiting may fix it."""

    def __init__(self, *reasons: str, is_transient: bool = False) -> None:
        super().__init__("; ".join(reasons))
        self.reasons, self.is_transient = reasons, is_transient


def check_cluster(view: View, plan: PlanDocument) -> None:
    """Raise PreconditionError if the plan seems to be for another cluster.

    The cluster matches if a node that the plan removes still exists or is listed in a Disruption.
    If no node has the name of a removed one, it is enough that a node kept by the plan exists.
    """
    refs = [ref for command in plan.commands for ref in command.node_refs]
    disrupted_uids = {node.uid for d in view.sorted(DISRUPTIONS) for node in d.spec.nodes}
    same_name_uids = {node.uid for ref in refs if (node := view.node(ref.name))}
    if any(ref.uid in disrupted_uids or ref.uid in same_name_uids for ref in refs):
        return
    kept = (node for node in plan.nodes if node.removed_by is None and not node.is_new)
    if same_name_uids or not any(view.node(node.name) for node in kept):
        raise PreconditionError(
            "no node in the plan matches this cluster by name and UID: the plan is for another "
            "cluster, or from an anonymized dump; check --context"
        )


def get_remaining_nodes(view: View, plan: PlanDocument, index: int) -> list[Node]:
    """Return the command's nodes that still exist. Raise if one was recreated."""
    nodes = []
    removed = {n.uid for d in find_overlapping_disruptions(view, plan, index) for n in d.nodes}
    for ref in _resolve_node_refs(view, plan, index):
        if (node := view.node(ref.name)) is None:
            continue
        if node.uid == ref.uid:
            nodes.append(node)
        elif ref.uid not in removed:  # A new node can reuse an IP-based name.
            raise PreconditionError(
                f"node {ref.name} was recreated: its UID is {node.uid}, not {ref.uid}"
            )
    return nodes


def find_overlapping_disruptions(view: View, plan: PlanDocument, index: int) -> list[Disruption]:
    """Return running or succeeded Disruptions that include any of the command's nodes."""
    node_claim_uids = {ref.node_claim_uid for ref in _resolve_node_refs(view, plan, index)}
    return [
        disruption
        for disruption in view.sorted(DISRUPTIONS)
        if disruption.is_running or disruption.phase is DisruptionPhase.SUCCEEDED
        if any(node.node_claim_uid in node_claim_uids for node in disruption.spec.nodes)
    ]


def find_matching_disruption(view: View, plan: PlanDocument, index: int) -> Disruption | None:
    """Return the latest running or succeeded Disruption with exactly the command's nodes."""
    node_claim_uids = {ref.node_claim_uid for ref in _resolve_node_refs(view, plan, index)}
    matching = (
        disruption
        for disruption in view.sorted(DISRUPTIONS)
        if disruption.is_running or disruption.phase is DisruptionPhase.SUCCEEDED
        if {node.node_claim_uid for node in disruption.spec.nodes} == node_claim_uids
        and len(disruption.spec.replacements) == len(plan.commands[index].replacements)
    )
    return max(matching, key=lambda disruption: disruption.sort_key, default=None)


def _resolve_node_refs(
    view: View, plan: PlanDocument, position: int, refs: Sequence[DisruptedNode] = ()
) -> Iterator[DisruptedNode]:
    """Yield ``refs``, or the command's nodes. A plan calls a node that an earlier command launches
    ``replacement-N``; this resolves that placeholder to the real node.

    The Disruptions of earlier commands record those launches, so no other state is needed.
    """
    launched = {
        replacement.name: (earlier, index)
        for earlier, command in enumerate(plan.commands[:position])
        for index, replacement in enumerate(command.replacements)
    }
    for ref in refs or plan.commands[position].node_refs:
        if any(ref.name == new.name for scale_up in plan.scale_ups for new in scale_up.launched):
            raise PreconditionError(f"{ref.name} did not exist when the plan was made; plan again")
        if ref.name not in launched:
            yield ref
            continue
        earlier, index = launched[ref.name]
        disruption = find_matching_disruption(view, plan, earlier)
        name = disruption.spec.replacements[index].name if disruption else ""
        if disruption is None or not (uid := disruption.status.launched.get(name)):
            raise PreconditionError(f"no Disruption records which node was launched as {ref.name}")
        node_claim = view.node_claim(name)
        nodes = (
            view.nodes_by_provider_id(node_claim.provider_id)
            if node_claim and node_claim.uid == uid
            else ()
        )
        identity = (nodes[0].name, nodes[0].uid) if nodes else ("", "")
        yield DisruptedNode(*identity, name, uid)


def resolve_partial_drains(view: View, plan: PlanDocument, index: int) -> Iterator[PartialDrain]:
    """Yield the command's partial drains, with the listed pods that are still on their nodes.

    A pod that an earlier command has moved has a new name, so a new sibling stands for it.
    """
    for planned in plan.commands[index].partial_drains or ():
        [ref] = _resolve_node_refs(view, plan, index, [planned.node_ref])
        if (node := view.node(ref.name)) is None or node.uid != ref.uid:
            raise PreconditionError(f"node {planned.node}, on which it makes room, is gone")
        present = {"/".join(pod.key): pod for pod in view.pods_on(node.name) if not pod.is_terminal}
        uids = {name: present[name].uid for name in planned.pods if name in present}
        moved = {move.pod for command in plan.commands[:index] for move in command.moves}
        known = {pod.name for listed in plan.nodes for pod in listed.pods}
        for old_name in sorted(moved.intersection(planned.pods) - present.keys()):
            new = sorted(present.keys() - known - uids.keys())
            if name := next((n for n in new if _has_sibling(present[n], {old_name})), ""):
                uids[name] = present[name].uid
        if uids:
            yield PartialDrain(ref, uids, planned.room_for)


def validate_command(
    view: View,
    plan: PlanDocument,
    index: int,
    nodes: Sequence[Node],
    moment: Moment,
    drains: tuple[PartialDrain, ...] = (),
) -> Command:
    """Return the command for these nodes with fresh placements. Raises PreconditionError."""
    planned = plan.commands[index]
    if planned.method == Method.TERMINATION:
        raise PreconditionError(
            f"node {nodes[0].name} was being removed when the plan was made, but is not being "
            "deleted now; wait for that, or plan again"
        )
    has_all_nodes = len(nodes) == len(planned.nodes)
    if planned.replacements and not has_all_nodes:
        raise PreconditionError(
            f"only {len(nodes)} of the {len(planned.nodes)} nodes to replace still exist"
        )
    breakers = find_open_breakers(view, moment)
    if open_breakers := [
        b.message for b in breakers if planned.method in table.get_rule(b.rule).methods
    ]:
        raise PreconditionError(*open_breakers)
    draft = Disruption(spec=DisruptionSpec(method=planned.method, partial_drains=drains))
    candidates = _validate_nodes(view, planned, draft, nodes, moment)
    if unplanned := list(_find_unplanned_pods(plan, index, candidates)):
        raise PreconditionError(*unplanned)
    ctx = DisruptionContext(view, moment, exclusions=exclusions.find_exclusions(view, {}, moment))
    spec = get_method_spec(draft)
    assert spec is not None, "revalidate_nodes rejects unknown methods"
    if planned.is_repack:
        removal = _simulate_repack(ctx, spec, candidates, planned.replacements, drains)
    else:
        placement = _simulate_placement(ctx, spec, candidates, planned.replacements)
        removal = Removal(candidates, placement, None, None)
    command = Command(
        method=spec.method,
        reason=planned.reason,
        nodes=tuple(candidate.identity for candidate in candidates),
        plan=removal.plan,
        partial_drains=partial_drains.to_records(removal),
        is_repack=planned.is_repack,
        saving_usd_per_h=planned.saving_per_hour if has_all_nodes else None,
    )
    disruption = msgspec.convert(record.build_create_effect(view, command, moment).body, Disruption)
    if (
        not planned.is_repack
        and spec.validate
        and (failure := spec.validate(ctx, disruption, candidates))
    ):
        _raise_if_blocked([failure])
    rejection = backoff.check_validation_backoff(ctx, removal, spec.method)
    if rejection := rejection or _check_drain(ctx, spec, command):
        raise PreconditionError(rejection.message)
    return command


def _validate_nodes(
    view: View, planned: PlanCommand, draft: Disruption, nodes: Sequence[Node], moment: Moment
) -> tuple[Candidate, ...]:
    """Return the nodes that go, unless something holds one of them or a partly drained node."""
    staying = displaced_pods.list_nodes(view, draft.partial_drains)
    results = revalidate_nodes(view, draft, [*nodes, *staying], moment)
    _raise_if_blocked([verdict for r in results if r.candidate is None for verdict in r.verdicts])
    _check_forced_drains(planned, results)
    drained = tuple(result.candidate for result in results if result.candidate is not None)
    removed = drained[: len(nodes)]
    _check_local_data(view, planned, removed)
    _raise_if_blocked(
        held_nodes.check_transition(view, draft, drained, moment)
        or validation.find_deadlocked_nodes(view, draft, removed, moment)
    )
    return removed


def _check_drain(
    ctx: DisruptionContext, spec: MethodSpec, command: Command
) -> RemovalRejection | None:
    node_names = [ref.name for ref in command.nodes]
    if spec.is_rolling and ctx.overdue_nodes.issuperset(node_names):
        return None
    is_forced = forced_drain.are_all_forced(ctx.view, node_names, spec.method, ctx.moment.wall)
    request = Drain(
        node_names,
        command.plan,
        spec.is_cost_driven,
        is_repack=command.is_repack,
        partial_drains=command.partial_drains,
        is_forced=is_forced,
    )
    ctx = unknown_types.for_replacements(ctx, node_names, command.replacements)
    return predict_drain(ctx, request).rejection


def _check_forced_drains(planned: PlanCommand, results: Sequence[CandidateResult]) -> None:
    """Raise PreconditionError if a pod would be deleted by force, unlike in the plan."""
    if all(risk.kind is not RiskKind.FORCED for risk in planned.risks):
        for result in results:
            if cause := result.verdict.evidence.get(OVERRIDES):
                message = f"node {result.verdict.subject.name}: {cause}"
                raise PreconditionError(message, is_transient=True)


def _check_local_data(view: View, planned: PlanCommand, candidates: Sequence[Candidate]) -> None:
    """Raise PreconditionError if data would be lost that the plan does not mention, or too much."""
    if len(local_data.filter_one_per_workload(view, candidates)) < len(candidates):
        raise PreconditionError("several of its nodes have local volumes of the same workload")
    announced = {risk.pod for risk in planned.risks if risk.kind is RiskKind.DATA_LOST}
    for node, local in lost_data.list_lost(view, [c.node.name for c in candidates]):
        if local.is_in_use and lost_data.get_subject(local) not in announced:
            raise PreconditionError(
                f"claim {local.claim_name} has a local volume on node {node.name}, and the plan "
                "does not say that its data is lost"
            )


def _raise_if_blocked(verdicts: Sequence[Verdict]) -> None:
    if verdicts:
        messages = (f"node {verdict.subject.name}: {verdict.message}" for verdict in verdicts)
        raise PreconditionError(*messages, is_transient=all(map(_is_transient, verdicts)))


def _is_transient(verdict: Verdict) -> bool:
    may_end = verdict.hold is not None and verdict.hold.ends is not Ends.BY_USER
    return may_end or verdict.reason in _TRANSIENT_REASONS or "until" in verdict.evidence


def _find_unplanned_pods(
    plan: PlanDocument, index: int, candidates: Sequence[Candidate]
) -> Iterator[str]:
    commands = plan.commands[: index + 1]
    removed = {name for command in commands for name in command.nodes}
    planned_pods = {move.pod for command in commands for move in command.moves}
    planned_pods |= {
        pod.name
        for node in plan.nodes
        if node.name in removed
        for pod in node.pods
        if not pod.is_fixed
    }
    for pod in (pod for candidate in candidates for pod in candidate.pods if not pod.is_deleting):
        if (name := "/".join(pod.key)) not in planned_pods and not _has_sibling(pod, planned_pods):
            yield f"node {pod.node_name} now runs pod {name}, whose workload the plan does not move"


def _has_sibling(pod: Pod, planned_pods: set[str]) -> bool:
    """Return whether the plan moves another pod of the same controller, judging by pod names.

    Such a name is the controller's name plus one generated suffix.
    """
    if (owner := pod.metadata.controller) is None:
        return False
    prefix = f"{pod.namespace}/" + f"{owner.name}-"[:GENERATE_NAME_CHARS]
    sibling = re.compile(re.escape(prefix) + _SUFFIXES.get(owner.kind, "[a-z0-9]+"))
    return any(map(sibling.fullmatch, planned_pods))


def _simulate_placement(
    ctx: DisruptionContext,
    spec: MethodSpec,
    candidates: Sequence[Candidate],
    planned: Sequence[PlanReplacement],
) -> Placement:
    rolling = spec.rolling_method
    if rolling and (static := [c for c in candidates if c.node_pool.is_static]):
        return _simulate_static(ctx, rolling, static[0], planned if len(candidates) == 1 else ())
    if not (planned or ctx.buffers.pods or any(candidate.pods for candidate in candidates)):
        return Placement()
    nodes = [candidate.node.name for candidate in candidates]
    if rolling and any(new.has_unknown_type for new in planned):
        ctx = unknown_types.with_placeholders(ctx, nodes)
    simulation = ctx.required_simulation
    outcome = simulation.simulate_removal(nodes)
    if not outcome.is_feasible:
        if not planned and unready_pods.needs_no_room(spec.method, candidates):
            return Placement()
        raise PreconditionError(f"not all pods would schedule: {diagnose(outcome)}")
    if rolling:
        for alternative in rolling_replacement.rank_outcomes(ctx, rolling, nodes, outcome):
            with suppress(PreconditionError):  # The method also falls back to the next outcome.
                return _match_planned_replacements(simulation, alternative, planned)
    return _match_planned_replacements(simulation, outcome, planned)


def _simulate_repack(
    ctx: DisruptionContext,
    spec: MethodSpec,
    candidates: Sequence[Candidate],
    planned: Sequence[PlanReplacement],
    drains: Sequence[PartialDrain],
) -> Removal:
    """Keep the planned replacements, since other ones might be as good."""
    simulation = ctx.required_simulation
    claims = []
    for number, new in enumerate(planned):
        required = Requirements.from_api(new.requirements)
        template = simulation.get_template(new.node_pool)
        types = {it.name: it for it in template.types} if template else {}
        offered = filter_available((types[n] for n in new.instance_types if n in types), required)
        if len(offered) < max(len(new.instance_types), 1):
            raise PreconditionError(f"pool {new.node_pool} can no longer launch {new.name}")
        claims.append(
            NewNodeClaim(
                name=placeholder_name(number),
                node_pool=new.node_pool,
                requirements=required,
                instance_types=new.instance_types,
                requests=resources.parse_resources(new.requests),
                pods=(),
                price_usd_per_h=new.price_per_hour,
            )
        )
    suggestion = Suggestion(
        candidates,
        is_repack=True,
        replacements=claims,
        partly_drained=partial_drains.to_candidates(ctx.view, drains)
        if spec.is_cost_driven
        else (),
        is_cost_driven=spec.is_cost_driven,
        is_chosen=True,
    )
    if isinstance(result := verify(ctx, suggestion), RemovalRejection):
        raise PreconditionError(result.message)
    running = [
        replace(c, pods=tuple(p for p in c.pods if not p.is_deleting))
        for c in result.partly_drained
    ]
    if running and (rejection := partial_drains.check_evictions(ctx, candidates, running)):
        raise PreconditionError(rejection.message, is_transient=True)
    return result


def _simulate_static(
    ctx: DisruptionContext, spec: RollingMethod, node: Candidate, planned: Sequence[PlanReplacement]
) -> Placement:
    simulation = ctx.required_simulation
    if rejection := static_replacement.check_size(ctx, node):
        raise PreconditionError(rejection.message)
    options = rolling_replacement.list_static_outcomes(ctx, spec, node)
    for outcome in (option for option in options if option.is_feasible):
        with suppress(PreconditionError):
            return _match_planned_replacements(simulation, outcome, planned)
    raise PreconditionError(f"static {node.node_pool.display_name} needs another replacement")


def _match_planned_replacements(
    simulation: SchedulingSimulation, outcome: Placement, planned: Sequence[PlanReplacement]
) -> Placement:
    if len(outcome.node_claims) != len(planned):
        needs = pluralize(len(outcome.node_claims), "new node")
        raise PreconditionError(f"its pods now need {needs}, but the plan has {len(planned)}")
    node_claims = []
    for new, needed in zip(planned, outcome.node_claims, strict=True):
        if new.node_pool != needed.node_pool:
            raise PreconditionError(f"{new.name} would now be launched by pool {needed.node_pool}")
        if unavailable := set(new.instance_types) - set(needed.compatible_types):
            raise PreconditionError(
                f"{new.name} allows instance type {min(unavailable)}, which is no longer an option"
            )
        required = Requirements.from_api(new.requirements)
        if conflict := required.first_conflict(needed.requirements):
            raise PreconditionError(f"{new.name} no longer matches its pool or pods: {conflict}")
        required = required.intersection(needed.requirements)
        types = simulation.get_instance_types(new.node_pool)
        if not filter_available((types[name] for name in new.instance_types), required):
            raise PreconditionError(
                f"no offering of the instanceTypes of {new.name} meets its requirements"
            )
        node_claims.append(
            replace(
                needed,
                requirements=required,
                instance_types=new.instance_types,
                requests=resources.parse_resources(new.requests),
                price_usd_per_h=new.price_per_hour,
            )
        )
    return replace(outcome, node_claims=tuple(node_claims))
