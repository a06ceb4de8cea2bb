"""Finishes the commands that have already started in the input, as the first commands of a plan.

Such a command counts as a whole, with the replacements that already run and the nodes that are
already gone. A plan therefore reports the same saving before the command and in each of its phases.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from unmoor.analysis.plan import running_removals, schema
from unmoor.analysis.plan.commands import MONEY_DIGITS, round_hourly, to_monthly
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.scale_up import ScaleUpSimulator
from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle.disruption.record import to_new_node_claim
from unmoor.lifecycle.disruption.replacements import replaced_types
from unmoor.lifecycle.provisioning.node_claim_template import NodeClaimPurpose
from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptedNode, Disruption, ReplacementSpec
from unmoor.model.formatting import parse_usd
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import RequirementError
from unmoor.policy.consolidation.fit import simulate_fit
from unmoor.policy.context.bill import read_bill
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.savings import sum_usd
from unmoor.policy.methods.registry import get_method_spec
from unmoor.policy.provisioning.reservations import get_recorded_placements
from unmoor.policy.types import Command
from unmoor.steps.verdict import Method


class RunningCommand(NamedTuple):
    """A command, the nodes that it has yet to remove, and the prices of those that are gone."""

    disruption: Disruption
    remaining: tuple[DisruptedNode, ...]
    gone: dict[str, float | None]

    @property
    def node_names(self) -> list[str]:
        return [node.name for node in self.remaining]


class StartedReplacements(NamedTuple):
    """The replacements of a running command, and what they add to the bill, in USD per hour."""

    nodes: tuple[schema.PlanReplacement, ...]
    billed_usd_per_h: float | None


def list_finishable(view: Projection) -> list[RunningCommand]:
    """Return the unfinished commands, oldest first, except those whose drain is stuck."""
    known = (command for command in view.unfinished.values() if get_method_spec(command))
    running = [_read_progress(view, command) for command in known]
    waits_s = running_removals.get_waits_s(view) if running else {}
    return [
        command
        for command in running
        if command.remaining or command.gone
        if all(name in waits_s for name in command.node_names)
        if not (command.disruption.has_drained and inf in map(waits_s.get, command.node_names))
    ]


def _read_progress(view: Projection, command: Disruption) -> RunningCommand:
    remaining = view.list_remaining_nodes(command)
    if (actual := command.status.actual) is None:
        return RunningCommand(command, remaining, {})
    prices = {node.name: parse_usd(node.price_usd_per_hour) for node in actual.nodes}
    gone = (node.name for node in command.nodes if node not in remaining)
    return RunningCommand(command, remaining, {n: prices[n] for n in gone if n in prices})


def start_replacements(view: Projection, scale_up: ScaleUpSimulator, command: Disruption) -> float:
    """Make the command's replacements ready. Return how many seconds that takes."""
    wait_s = 0.0
    for spec in command.replacements:
        if view.node_claim(spec.name) is None and spec.name not in command.status.launched:
            _create_node_claim(view, command, spec)
        wait_s = max(wait_s, scale_up.start_now(spec.name))
    view.make_room(command.partial_drains, get_recorded_placements(view, command))
    return wait_s


def _create_node_claim(view: Projection, command: Disruption, spec: ReplacementSpec) -> None:
    """Create a replacement if its spec is valid. Otherwise the simulation will choose another."""
    if command.has_drained or view.node_pool(spec.node_pool) is None:
        return
    method = Method(command.spec.method)
    purpose = NodeClaimPurpose(method, replaced_types=replaced_types(view, command))
    with suppress(RequirementError, QuantityError):
        view.create_node_claim(to_new_node_claim(command, spec), spec.name, purpose)


def build_remainder(ctx: DisruptionContext, running: RunningCommand) -> Command:
    """Return what is left of a command once its replacements are ready."""
    stored, node_names = running.disruption, running.node_names
    plan = SchedulingResult()
    if node_names and ctx.simulation is not None:
        simulation = ctx.simulation.without_buffers()
        recorded = get_recorded_placements(ctx.view, stored)
        plan = simulation.with_nominations(recorded).simulate_removal(node_names)
        if stored.is_repack and not plan.fits_existing_nodes:
            plan = simulate_fit(simulation, node_names, is_repack=True).plan
    return Command(
        method=Method(stored.spec.method),
        reason=stored.spec.reason,
        nodes=running.remaining,
        plan=plan,
        is_repack=stored.is_repack,
        next_nodes=stored.spec.next_nodes,
    )


def price_replacements(view: Projection, command: Disruption) -> StartedReplacements:
    """Price the replacements. Call this before the old nodes are removed."""
    started = [
        (spec, node)
        for spec in command.replacements
        if (claim := view.node_claim(spec.name))
        for node in view.nodes_by_provider_id(claim.provider_id)
        if not view.is_gone(node)
    ]
    bill = read_bill(view, view.moment.wall)
    return StartedReplacements(
        tuple(_describe_replacement(view, spec, node) for spec, node in started),
        bill.get_saving(node for _, node in started) if bill else None,
    )


def _describe_replacement(
    view: Projection, spec: ReplacementSpec, node: Node
) -> schema.PlanReplacement:
    labels = node.metadata.labels
    return schema.PlanReplacement(
        name=node.name,
        node_pool=node.node_pool_name,
        instance_types=(labels.get(names.INSTANCE_TYPE, ""),),
        zone=labels.get(names.ZONE, ""),
        capacity_type=names.get_capacity_type(labels),
        price_per_hour=view.get_price(node),
        requirements=spec.requirements,
        requests={name: str(amount) for name, amount in spec.requests.items()},
    )


def describe_whole(
    running: RunningCommand, started: StartedReplacements, remainder: schema.PlanCommand
) -> schema.PlanCommand:
    """Add what a command has already done to the description of its remainder."""
    stored = running.disruption
    refs = tuple(n for n in stored.nodes if n in running.remaining or n.name in running.gone)
    saving, list_saving = _get_savings(running, started, remainder)
    return replace(
        remainder,
        disruption=stored.name,
        nodes=tuple(ref.name for ref in refs),
        node_refs=refs,
        replacements=(*started.nodes, *remainder.replacements),
        saving_per_hour=round_hourly(saving),
        saving_per_month=to_monthly(saving),
        list_saving_per_hour=UNSET if list_saving is None else round(list_saving, MONEY_DIGITS),
        worst_case_saving_per_hour=None,
        # The controller has already admitted it to the pools' budgets and to its rollout.
        budgets=tuple(budget for budget in remainder.budgets if budget.kind == kinds.PDBS.kind),
        stage=UNSET,
        bake_seconds=UNSET,
    )


def _get_savings(
    running: RunningCommand, started: StartedReplacements, remainder: schema.PlanCommand
) -> tuple[float | None, float | None]:
    """Return the whole saving, and the saving at list prices if there are commitments."""
    gone = sum_usd(running.gone.values())
    launched = sum_usd(new.price_per_hour for new in started.nodes)
    if gone is None or launched is None or remainder.saving_per_hour is None:
        return None, None
    if started.billed_usd_per_h is None or remainder.list_saving_per_hour is UNSET:
        return remainder.saving_per_hour + gone - launched, None
    at_list_prices = remainder.list_saving_per_hour + gone - launched
    # Only the controller has seen which commitments covered the nodes that are gone.
    stored = running.disruption
    bill = stored.status.actual.bill if stored.status.actual else None
    recorded = parse_usd(bill.saving_per_hour) if bill and running.gone else None
    if recorded is not None and not stored.has_excluded_nodes:
        return recorded, at_list_prices
    return remainder.saving_per_hour + gone - started.billed_usd_per_h, at_list_prices


def describe_gone_nodes(running: Sequence[RunningCommand]) -> Iterator[schema.PlanNode]:
    """Yield the nodes that these first commands of a plan have removed. Little is known of them."""
    for index, command in enumerate(running):
        shares = command.disruption.spec.node_pools
        pools = {name: pool for pool, share in shares.items() for name in share.nodes}
        for name, price in command.gone.items():
            yield schema.PlanNode(
                name=name,
                node_pool=pools.get(name, ""),
                instance_type="",
                zone="",
                capacity_type="",
                price_per_hour=price,
                cpu=0,
                memory=0,
                pods=(),
                removed_by=index,
            )
