"""Tests for repacking: what it proposes, what limits it, and what fails its validation."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.builders import replace_fields, with_budgets
from tests.support.capacity_buffers import capacity_buffer, pod_template
from tests.support.engine.states import instance_type
from tests.support.policy.backoff import cancelled_command
from tests.support.policy.priced_cluster import (
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.lifecycle import conditions
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import KINDS
from unmoor.policy.commands.validation import validate_command
from unmoor.policy.consolidation import method
from unmoor.policy.cost import objective
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS

ON = Settings(repack=True)
ON_DEMAND = {names.CAPACITY_TYPE: names.ON_DEMAND}


def offered(name, cpu, price, kind=names.ON_DEMAND, memory_gib=16):
    return instance_type(
        name, cpu=cpu, memory_gib=memory_gib, pods=100, price=price, capacity_types=(kind,)
    )


OLD, NEW = offered("old", 8, 1.0), offered("new", 4, 0.3)
TYPES = (OLD, NEW)


def full_nodes(names_="abc", **overrides):
    """Return nodes of type ``old`` whose pods need two nodes of type ``new`` each."""
    return [
        (*node(name, OLD, **overrides), *(pod(f"{name}{i}-1", name, "3500m") for i in range(2)))
        for name in names_
    ]


def propose(*objects, types=TYPES, settings=ON):
    return consolidate(*(objects or full_nodes()), types=types, settings=settings)


def test_replaces_nodes_with_several_cheaper_node_claims_in_several_zones():
    command = propose().command

    assert sorted(ref.name for ref in command.nodes) == ["a", "b", "c"]
    assert [node_claim.instance_types for node_claim in command.replacements] == [("new",)] * 6
    assert [len(node_claim.pods) for node_claim in command.replacements] == [1] * 6
    assert len({m.requirements.labels()[names.ZONE] for m in command.replacements}) == 3
    assert command.saving_usd_per_h == pytest.approx(3.0 - 6 * 0.3)


def test_a_repack_that_waits_for_its_retry_says_so():
    cancelled = cancelled_command(
        "a", replacements=(ReplacementSpec(name="r", node_pool="default"),)
    )

    verdict = get_verdict(propose(*full_nodes("a"), cancelled), "a")

    assert verdict.reason is Reason.VALIDATION_BACKOFF
    assert "trying again at" in verdict.message


def isolated_pool(name, types, **fields):
    only = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [it.name for it in types]}
    return consolidating_pool(name, requirements=[only], **fields)


SAME, HALF = offered("same", 8, 1.0), offered("half", 4, 0.5)


@pytest.mark.parametrize(
    ("current", "allowed", "cpus"),
    [
        (SAME, [SAME], [["5"]]),
        (SAME, [SAME], [["5"], ["5"], ["5"]]),
        (SAME, [HALF], [["3500m", "3500m"]]),
        (HALF, [SAME], [["3500m"], ["3500m"]]),
        (HALF, [SAME], [["3500m"]]),
    ],
    ids=["identical", "several identical", "two halves", "one for two", "more expensive"],
)
def test_nodes_whose_removal_adds_no_saving_are_left_out(pool_kind, current, allowed, cpus):
    selects = {"nodeSelector": {pool_kind.terms.name_label: "fixed"}}
    fixed = [
        (
            *node(f"x{n}", current, node_pool="fixed"),
            *(pod(f"x{n}{i}-1", f"x{n}", cpu, spec=selects) for i, cpu in enumerate(sizes)),
        )
        for n, sizes in enumerate(cpus)
    ]
    # Without a weight, the first Provisioner by name is preferred, but the last NodePool.
    pools = (isolated_pool("default", TYPES, weight=1), isolated_pool("fixed", allowed))
    ctx = make_context(*pools, *full_nodes(), *fixed, types=(*TYPES, SAME, HALF), settings=ON)

    command = method.propose(ctx).command

    assert sorted(ref.name for ref in command.nodes) == ["a", "b", "c"]
    assert [m.instance_types for m in command.replacements] == [("new",)] * 6
    assert command.saving_usd_per_h == pytest.approx(3.0 - 6 * 0.3)


def test_a_node_of_the_cheapest_type_is_left_out_of_the_repack_of_its_own_pool():
    ctx = make_context(
        *full_nodes("ab"), *node("x", NEW), pod("x-1", "x", "3500m"), types=TYPES, settings=ON
    )

    command = method.propose(ctx).command

    assert sorted(ref.name for ref in command.nodes) == ["a", "b"]
    assert len(command.replacements) == 4


def test_a_repack_keeps_the_room_of_a_capacity_buffer():
    """The pod of ``d`` and the virtual pod need a node of type ``new``."""
    manifests = (capacity_buffer(replicas=1), pod_template("3500m"))
    buffer = [msgspec.convert(body, KINDS[body["kind"]].type) for body in manifests]

    command = propose(*full_nodes(), *node("d", OLD), pod("d-1", "d", "3500m"), *buffer).command

    assert len(command.nodes) == 4
    assert sorted(len(node_claim.pods) for node_claim in command.replacements) == [0] + [1] * 7
    assert len(command.plan.placements) == 7


@pytest.mark.parametrize(("omitted", "node_claims"), [("a", 8), ("abc", 4)])
def test_nodes_that_the_drain_prediction_rejects_are_left_out(omitted, node_claims):
    """The pods of such a node must stay together, but their PDB releases only one at a time."""

    def held_node(name):
        labels = {"app": name}
        term = {"labelSelector": {"matchLabels": labels}, "topologyKey": names.HOSTNAME}
        affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
        pods = [
            pod(f"{name}-{i}", name, "1750m", labels=labels, spec={"affinity": affinity})
            for i in (1, 2)
        ]
        pdb = {
            "metadata": {"name": name, "namespace": "default", "uid": f"pdb-{name}"},
            "spec": {"selector": {"matchLabels": labels}, "maxUnavailable": 1},
            "status": {
                "disruptionsAllowed": 1,
                "currentHealthy": 2,
                "desiredHealthy": 1,
                "expectedPods": 2,
            },
        }
        return (
            *node(name, OLD),
            pod(f"other{name}-1", name, "3500m"),
            *(replace_fields(p, status__conditions=(conditions.true("Ready"),)) for p in pods),
            msgspec.convert(pdb, KINDS["PodDisruptionBudget"].type),
        )

    proposal = propose(*map(held_node, omitted), *full_nodes("abcde".removeprefix(omitted)))

    assert set(disrupted_nodes(proposal)) == set("abcde") - set(omitted)
    assert len(proposal.command.replacements) == node_claims


@pytest.mark.parametrize(
    ("origin", "setting", "expected"),
    [
        (Origin.NODE_POOL, None, True),
        (Origin.NODE_POOL, False, False),
        (Origin.PROVISIONER, None, False),
        (Origin.PROVISIONER, True, True),
        (Origin.NODE_GROUP, None, False),
    ],
)
def test_is_on_for_node_pools_unless_overridden(origin, setting, expected):
    ctx = make_context(settings=Settings(repack=setting))
    pool = replace(ctx.view.node_pool("default"), origin=origin)

    assert objective.allows_repack(ctx.view, pool) is expected


@pytest.mark.parametrize(
    ("settings", "removed"),
    [
        (Settings(repack=False), 0),
        (replace(ON, repack_min_saving_per_pod=0.19), 3),
        (replace(ON, repack_min_saving_per_pod=0.21), 0),
        (replace(ON, min_savings_ratio=0.39), 3),
        (replace(ON, min_savings_ratio=0.41), 0),
        (replace(ON, max_disrupted_nodes=2), 2),
    ],
)
def test_settings_limit_the_repack(settings, removed):
    assert len(disrupted_nodes(propose(settings=settings))) == removed


def test_wave_stays_within_the_budget():
    pool = with_budgets(consolidating_pool(), "1")

    proposal = propose(pool, *full_nodes())

    assert (len(disrupted_nodes(proposal)), len(proposal.command.replacements)) == (1, 2)


@pytest.mark.parametrize(("cpu", "removed"), [("24", 3), ("20", 0)])
def test_replacements_stay_within_limits(cpu, removed):
    pool = consolidating_pool(limits={"resources": {"cpu": cpu}})

    assert len(disrupted_nodes(propose(pool, *full_nodes()))) == removed


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (offered("other", 4, 0.35), ("new", "other")),
        (offered("other", 4, 0.4), ("new",)),
        (offered("other", 4, 0.35, memory_gib=8), ("new",)),
    ],
)
def test_further_types_are_as_large_and_not_much_dearer(other, expected):
    assert set(replacement_types(propose(types=(*TYPES, other)))) == {expected}


def test_command_saves_the_minimum_even_at_its_dearest_types():
    types = (*TYPES, offered("other", 4, 0.35))

    proposal = propose(types=types, settings=replace(ON, min_savings_ratio=0.35))

    assert set(replacement_types(proposal)) == {("new",)}


@pytest.mark.parametrize(
    ("spot_to_spot", "count", "listed"), [(False, 20, 0), (True, 14, 0), (True, 20, 15)]
)
def test_spot_nodes_need_the_setting_and_15_types(spot_to_spot, count, listed):
    """Covers R9."""
    old = instance_type("old", cpu=8, memory_gib=16, pods=100, price=1.0)
    spot = [offered(f"new{i:02}", 4, 0.3 + i / 1000, names.SPOT) for i in range(count)]
    settings = replace(ON, spot_to_spot=spot_to_spot)

    command = propose(*full_nodes(kind=names.SPOT), types=(old, *spot), settings=settings).command

    sizes = (
        {len(node_claim.instance_types) for node_claim in command.replacements} if command else {0}
    )
    assert sizes == {listed}


def test_pods_that_need_dear_capacity_are_evicted_first_then_the_largest():
    pods = (
        pod("tiny-1", "a", "100m"),
        pod("large-1", "a", "3"),
        pod("medium-1", "a", "1"),
        pod("fixed-1", "a", "100m", spec={"nodeSelector": ON_DEMAND}),
    )
    ctx = make_context(node("a", OLD), pods, types=(*TYPES, offered("spot", 4, 0.1, names.SPOT)))

    order = order_workloads(ctx.simulation, ["a"])

    assert [(o.name, o.batch) for o in order] == [("fixed", 0), ("large", 1), ("medium", 2)]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, ""),
        ({"types": (OLD, NEW, offered("other", 4, 0.6))}, "may now cost 3.6 USD/h"),
        ({"types": (OLD, NEW, offered("other", 2, 0.35))}, 'no longer use instance type "other"'),
        ({"types": (OLD, offered("other", 4, 0.35))}, 'no longer use instance type "new"'),
        ({"settings": Settings(repack=False)}, "unmoor.repack is off"),
        ({"pods": (pod("late-1", "a", "800m"),)}, "would no longer fit"),
    ],
)
def test_validation_rechecks_every_replacement(change, expected):
    options = {"types": (*TYPES, offered("other", 4, 0.35)), "settings": ON}
    before = make_context(*full_nodes(), **options)
    effect = build_create_effect(before.view, method.propose(before).command, before.moment)
    options |= change
    ctx = make_context(*full_nodes(), options.pop("pods", ()), **options)
    nodes = eligibility.scan_pass(ctx, method.METHOD, method.should_disrupt).candidates

    verdict = validate_command(ctx, msgspec.convert(effect.body, Disruption), nodes)

    assert expected in verdict.message if expected else verdict is None


def test_an_empty_node_does_not_pass_its_budget_as_part_of_a_repack():
    pool = with_budgets(consolidating_pool(), {"nodes": "0", "reasons": ["Empty"]})

    proposal = propose(pool, *full_nodes(), node("empty", OLD))

    assert len(proposal.command.replacements) > 1
    assert "empty" not in disrupted_nodes(proposal)
