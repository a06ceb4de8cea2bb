"""Stores a command as a ``Disruption`` object, whose creation starts the command.

The name is derived from the nodes, so retrying after a lost response creates no duplicate.
Replacement names are derived from that name, and the spec holds enough to create their NodeClaims
after a restart.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Any

import msgspec

from unmoor.drain.recovery import displaced_pods, workload_recovery
from unmoor.engine.cluster_state import to_node_claim_name
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.lifecycle.provisioning import node_claim_template
from unmoor.model import names, resources
from unmoor.model.core.meta import Ref, parse_key
from unmoor.model.core.node import Node
from unmoor.model.disruption import (
    DisruptedNode,
    Disruption,
    DisruptionSpec,
    MovedOwner,
    PoolShare,
    ReplacementSpec,
)
from unmoor.model.formatting import format_usd
from unmoor.model.kinds import DISRUPTIONS, NODE_CLAIMS
from unmoor.model.moment import Moment
from unmoor.model.requirement import Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.commands.placement_accuracy import NODE_PREFIX
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.drift import rollout
from unmoor.policy.modes import observe_mode
from unmoor.policy.provisioning.reservations import NODE_CLAIM_PREFIX
from unmoor.policy.schedules import domains
from unmoor.policy.schedules.rounds import allows_concurrency
from unmoor.policy.types import MAX_COMMAND_NODES, Command
from unmoor.steps.effects import Create, MetricSample, Patch, patch_if_unchanged

HASH_CHARS = 10
MAX_RECORDED_MOVES = 2_000
"""Bounds the object's size. Pods that move to a replacement are recorded first."""
MAX_TRACKED_WORKLOADS = 2_000
"""Caps the workloads whose recovery is awaited."""
MAX_SUMMARIZED_REPLACEMENTS = 2


def build_create_effect(view: View, command: Command, moment: Moment) -> Create:
    """Return the effect that creates the Disruption, with the workloads to wait for.

    If any of its nodes is in observe mode, so is the command.
    """
    name = command_name(view, command)
    spec = _build_spec(view, command, name, moment)
    body: dict[str, Any] = {
        "apiVersion": DISRUPTIONS.api_version,
        "kind": DISRUPTIONS.kind,
        "metadata": {"name": name},
        "spec": msgspec.to_builtins(spec),
    }
    if command.partial_drains:
        body["metadata"]["annotations"] = {names.HAS_PARTIAL_DRAINS: names.TRUE}
    if spec.is_observed:
        body["metadata"]["labels"] = {names.OBSERVED: names.TRUE}
        if view.identity.is_observing:
            body["metadata"]["labels"][names.OBSERVER] = names.TRUE
        return Create(
            ref=Ref("Disruption", name),
            body=body,
            cause=f"observed only: would start {_describe(command, spec)}",
        )
    labels = {"action": command.action, "deprovisioner": str(command.method)}
    return Create(
        ref=Ref("Disruption", name),
        body=body,
        cause=_describe(command, spec),
        metrics=(MetricSample("deprovisioning_actions_performed", labels),),
    )


def build_replan_patch(view: View, stored: Disruption, command: Command, moment: Moment) -> Patch:
    """Replace the whole spec and count that in one write, so a restart sees one plan only."""
    spec = _build_spec(view, command, stored.name, moment)
    annotations = {
        names.REPLANS: str(stored.replans + 1),
        names.HAS_PARTIAL_DRAINS: names.TRUE if command.partial_drains else None,
    }
    changes = _to_merge_patch(msgspec.to_builtins(stored.spec), msgspec.to_builtins(spec))
    body = {"metadata": {"annotations": annotations}, "spec": changes}
    return patch_if_unchanged(stored, body, cause=_describe(command, spec))


def _to_merge_patch(old: object, new: object) -> object:
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {key: _to_merge_patch(old.get(key), new.get(key)) for key in old | new}


def _build_spec(view: View, command: Command, name: str, moment: Moment) -> DisruptionSpec:
    is_observed = any(_is_observed(view, command, node) for node in command.drained_nodes)
    renamed = replacement_names(view, name, command.replacements)
    has_replacements = bool(command.replacements)
    return DisruptionSpec(
        method=command.method,
        action="replace" if has_replacements else "delete",
        reason=command.reason,
        trigger=command.trigger,
        is_observed=is_observed,
        is_concurrent=all(_is_concurrent(view, node) for node in command.drained_nodes),
        is_repack=command.is_repack,
        next_nodes=command.next_nodes[:MAX_COMMAND_NODES],
        summary=command.summary,
        nodes=command.nodes,
        partial_drains=command.partial_drains,
        node_pools=_group_by_pool(view, command),
        domains={} if is_observed else domains.record(view, command),
        replacement_summary=_summarize_replacements(command.replacements),
        replacements=tuple(_to_replacement(m, renamed[m.name]) for m in command.replacements),
        saving_per_hour=_format_signed(command.saving_usd_per_h),
        moved_pods=len(command.plan.placements),
        moves=_moves(view, command.plan, renamed),
        revisions={} if is_observed else rollout.get_revisions(view, command),
        moved=() if is_observed else _list_moved(view, command, moment),
    )


def build_added_status(view: View, command: Disruption, plan: SchedulingResult) -> dict[str, Any]:
    """Return the merge patch of ``status.added`` that gives a command the plan's NodeClaims."""
    added = command.status.added
    new = replacement_names(view, f"{command.name}/{len(command.replacements)}", plan.node_claims)
    claims = filter(None, (view.node_claim(spec.name) for spec in command.replacements))
    ready = {node.name: c.name for c in claims for node in view.nodes_by_provider_id(c.provider_id)}
    specs = (_to_replacement(claim, new[claim.name]) for claim in plan.node_claims)
    return {
        "replacements": (*added.replacements, *specs),
        "moves": {**dict.fromkeys(added.moves), **_moves(view, plan, ready | new)},
    }


def _list_moved(view: View, command: Command, moment: Moment) -> tuple[MovedOwner, ...]:
    drains = command.partial_drains
    owners = workload_recovery.record_baseline(view, command.nodes, moment, partial_drains=drains)
    return owners[:MAX_TRACKED_WORKLOADS]


def _group_by_pool(view: View, command: Command) -> dict[str, PoolShare]:
    by_pool: dict[str, list[Node]] = {}
    for node in filter(None, (view.node(recorded.name) for recorded in command.nodes)):
        by_pool.setdefault(node.node_pool_name, []).append(node)
    for node in displaced_pods.list_nodes(view, command.partial_drains):
        by_pool.setdefault(node.node_pool_name, [])
    pricer = NodePricer(view)
    return {
        pool: PoolShare(
            nodes=tuple(node.name for node in nodes),
            price_usd_per_hour=_format_signed(pricer.get_total_price(nodes)),
        )
        for pool, nodes in by_pool.items()
    }


def _is_observed(view: View, command: Command, recorded: DisruptedNode) -> bool:
    node = view.node(recorded.name)
    node_pool = view.node_pool(node.node_pool_name) if node is not None else None
    if node_pool is None:
        return view.identity.is_observing
    return bool(observe_mode.get_observe_reason(view, command.method, node_pool))


def _is_concurrent(view: View, recorded: DisruptedNode) -> bool:
    node = view.node(recorded.name)
    pool = view.node_pool(node.node_pool_name) if node is not None else None
    return pool is not None and allows_concurrency(view, pool)


def _describe(command: Command, spec: DisruptionSpec) -> str:
    suffix = f" by {spec.replacement_summary}" if spec.replacement_summary else ""
    return f"{command.action} of {spec.summary}{suffix}: {command.reason}"


def command_name(view: View, command: Command) -> str:
    uids = "\n".join(sorted(node.uid for node in command.nodes))
    digest = hashlib.sha256(uids.encode()).hexdigest()[:HASH_CHARS]
    name = base = f"{command.method}-{digest}"
    number = 1
    while _is_name_taken(view, name):
        number += 1
        name = f"{base}-{number}"
    return name


def _is_name_taken(view: View, name: str) -> bool:
    existing = view.disruption(name)
    if existing is not None:
        return not existing.is_running
    # The replacements of a deleted command are being cleaned up, so no new one may inherit them.
    is_referenced = any(claim.replacement_for == name for claim in view.all(NODE_CLAIMS).values())
    return is_referenced or ("", name) in view.decode_errors(DISRUPTIONS)


def replacement_names(view: View, command: str, planned: Iterable[NewNodeClaim]) -> dict[str, str]:
    """Map each replacement's name in the plan to the name of its NodeClaim."""
    node_claim_names: dict[str, str] = {}
    for number, node_claim in enumerate(planned):
        purpose = f"{command}/{number}"
        node_claim_names[node_claim.name] = node_claim_template.generate_name(
            view, node_claim.node_pool, purpose, node_claim_names.values()
        )
    return node_claim_names


def to_new_node_claim(command: Disruption, replacement: ReplacementSpec) -> NewNodeClaim:
    """Rebuild the planned NodeClaim from the spec.

    Raises RequirementError or QuantityError if the spec is malformed.
    """
    price = replacement.price_usd_per_hour
    pods = command.moves.get(f"{NODE_CLAIM_PREFIX}{replacement.name}", ())
    return NewNodeClaim(
        name=replacement.name,
        node_pool=replacement.node_pool,
        requirements=Requirements.from_api(replacement.requirements),
        instance_types=replacement.instance_types,
        requests=resources.parse_resources(replacement.requests),
        pods=tuple(map(parse_key, pods)),
        price_usd_per_h=_parse_price(price),
        price_book=replacement.price_book,
    )


def _to_replacement(node_claim: NewNodeClaim, name: str) -> ReplacementSpec:
    price = node_claim.price_usd_per_h
    return ReplacementSpec(
        name=name,
        node_pool=node_claim.node_pool,
        requirements=node_claim.requirements.to_api(),
        instance_types=node_claim.instance_types,
        requests=dict(resources.render(node_claim.requests)),
        price_usd_per_hour="" if price is None else format_usd(price),
        price_book=node_claim.price_book,
    )


def _parse_price(text: str) -> float | None:
    try:
        amount = float(text)
    except ValueError:
        return None
    return amount if 0 <= amount < inf else None


def _format_signed(amount: float | None) -> str:
    if amount is None:
        return ""
    return format_usd(amount) if amount >= 0 else f"-{format_usd(-amount)}"


def _summarize_replacements(planned: Sequence[NewNodeClaim]) -> str:
    """Return text like ``m5.large or 11 more``, prefixed with the count if there are several."""
    parts = [_summarize_types(node_claim) for node_claim in planned[:MAX_SUMMARIZED_REPLACEMENTS]]
    more = len(planned) - len(parts)
    text = ", ".join(parts) + (f" and {more} more" if more > 0 else "")
    return f"{len(planned)}: {text}" if len(planned) > 1 else text


def _summarize_types(node_claim: NewNodeClaim) -> str:
    if node_claim.has_unknown_type:
        return "a type of Karpenter's choice"
    first, *others = node_claim.instance_types or ("any type",)
    return f"{first} or {len(others)} more" if others else first


def _moves(
    view: View, plan: SchedulingResult, renamed: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    by_target: dict[str, list[str]] = {}
    for is_new in (True, False):
        for pod, target in plan.placements.items():
            if (target in renamed) is is_new:
                by_target.setdefault(_destination(view, target, renamed), []).append("/".join(pod))
    remaining, moves = MAX_RECORDED_MOVES, {}
    for destination, pods in by_target.items():
        if remaining > 0:
            moves[destination] = tuple(pods[:remaining])
            remaining -= len(pods)
    return moves


def _destination(view: View, target: str, node_claim_names: Mapping[str, str]) -> str:
    if target in node_claim_names:
        return f"{NODE_CLAIM_PREFIX}{node_claim_names[target]}"
    is_node = view.node(target) is not None
    return (
        f"{NODE_PREFIX}{target}" if is_node else f"{NODE_CLAIM_PREFIX}{to_node_claim_name(target)}"
    )
