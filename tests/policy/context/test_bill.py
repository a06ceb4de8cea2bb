"""The bill with commitments, and the commands that follow from it."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from tests.support.builders import disruption, replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.config import settings
from unmoor.model.config.commitments import HEADER, SETTING, Charge
from unmoor.model.disruption import DisruptedNode, DisruptionPhase
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.policy.consolidation.method import propose
from unmoor.policy.context.bill import describe_ignored, list_charges, read_bill
from unmoor.steps.verdict import Reason

PLAN = "compute,,,,10,30%,"
ANY_CAPACITY = NodeSelectorRequirement(names.CAPACITY_TYPE, "In", (names.ON_DEMAND, names.SPOT))


def priced(name, cpu, price):
    """Spot costs half as much as on-demand."""
    listed = instance_type(name, cpu=cpu, memory_gib=16, pods=100, price=price)
    offerings = (
        replace(o, price_usd_per_h=price / 2) if o.capacity_type == names.SPOT else o
        for o in listed.offerings
    )
    return replace(listed, offerings=tuple(offerings))


M, M2, R = priced("m.xlarge", 4, 4.0), priced("m.2xlarge", 8, 8.0), priced("r.xlarge", 4, 5.0)


def cluster(count, *rows, kind=names.ON_DEMAND, others=(), header=HEADER):
    """Return nodes that are too full to share, each with a list price of 4 USD/h on demand."""
    pool = consolidating_pool(requirements=[to_builtins(ANY_CAPACITY)])
    nodes = [node(f"n{i}", M, kind=kind) for i in range(count)]
    pods = [pod(f"app{i}-1", f"n{i}", cpu="3800m") for i in range(count)]
    parsed, _ = settings.read({SETTING: "\n".join((header, *rows))})
    objects = (pool, *nodes, *pods, *others)
    return make_context(*objects, types=(M, M2, R), settings=parsed)


def describe_replacement(ctx):
    [claim] = propose(ctx).command.replacements
    return claim.instance_types, claim.requirements.labels().get(names.CAPACITY_TYPE)


def test_the_worked_case_of_the_guide():
    ctx = cluster(4, PLAN)
    bill, one = ctx.bill, [ctx.view.node("n0")]
    spot = Charge(M.name, "test-zone-1", names.SPOT, 2.0)

    assert round(bill.get_totals().usd_per_h, 2) == 11.71
    assert round(bill.get_saving(one), 2) == 1.71
    assert round(bill.get_saving(one, [spot]), 2) == -0.29
    assert bill.remove(one).get_totals().unused_usd_per_h == pytest.approx(1.6)


@BOTH_KINDS
def test_a_prepaid_node_is_not_moved_to_spot():
    proposal = propose(cluster(4, PLAN))

    assert disrupted_nodes(propose(cluster(4)))
    assert proposal.command is None
    assert "pay for all but 1.7143 USD/h of its 4 USD/h" in get_verdict(proposal, "n0").message


def test_only_the_uncovered_nodes_go_to_spot():
    command = propose(cluster(6, PLAN)).command

    assert len(command.nodes) <= 2
    assert command.saving_usd_per_h == pytest.approx(2.0 * len(command.nodes))


def test_a_running_command_counts_as_finished():
    running = replace_fields(
        disruption("other", phase=DisruptionPhase.LAUNCHING),
        spec__nodes=(DisruptedNode("n4", "uid-n4"),),
    )

    assert propose(cluster(5, PLAN)).command is not None
    assert round(cluster(5, PLAN, others=[running]).bill.get_saving([node("n0", M)[0]]), 2) == 1.71


def test_an_expired_plan_does_not_count():
    ctx = cluster(1, f"{PLAN}2020-01-01")

    assert ctx.bill is None
    assert describe_replacement(ctx)[1] == names.SPOT


def test_invalid_commitments_keep_on_demand_nodes():
    verdict = get_verdict(propose(cluster(1, "nonsense")), "n0")

    assert verdict.reason is Reason.NOT_CHEAPER
    assert f"{SETTING} is invalid: row 2" in verdict.message


@pytest.mark.parametrize(
    ("row", "types"),
    [
        (PLAN, (M.name, R.name, M2.name)),
        ("ec2-instance,r,,,3,40%,", (R.name,)),
        ("reserved,m.2xlarge,,1,,40%,", (M.name, M2.name)),
        ("reserved,m.2xlarge,test-zone-2,1,,40%,", (M2.name,)),
    ],
)
def test_unused_commitment_attracts_the_pods_of_a_spot_node(row, types):
    ctx = cluster(1, row, kind=names.SPOT)
    command = propose(ctx).command

    assert describe_replacement(ctx) == (types, names.ON_DEMAND)
    assert command.saving_usd_per_h == 2.0
    zone = command.replacements[0].requirements.labels().get(names.ZONE)
    assert zone == ("test-zone-2" if "zone" in row else None)


def test_a_remainder_that_covers_too_little_attracts_nothing():
    assert propose(cluster(1, "compute,,,,1,30%,", kind=names.SPOT)).command is None


def test_the_narrowest_commitment_applies_first():
    rows = (PLAN, "ec2-instance,m,,,2,50%,", "reserved,m.xlarge,test-zone-1,1,,25%,")
    ctx = cluster(2, *rows, "reserved,r.xlarge,,1,3.5,,")
    totals = read_bill(ctx.view, ctx.moment.wall).get_totals()

    assert totals.usd_per_h == 10 + 2 + 3 + 3.5
    unused = {use.commitment.scope[0]: use.unused_usd_per_h for use in totals.uses}
    assert unused == {"": 10, "m": 0, "m.xlarge": 0, "r": 3.5}


RESERVATION, FAMILY_PLAN = "reserved,m.xlarge,,1,,40%,", "ec2-instance,m,,,3,40%,"


@pytest.mark.parametrize(
    ("row", "columns", "cells", "note"),
    [
        (PLAN, "state,start", "queued,2099-09-01", "until its start at 2099-09-01T00:00:00Z"),
        (PLAN, "state", "retired", "has the state 'retired'"),
        (PLAN, "currency", "CNY", "has the currency 'CNY'"),
        (FAMILY_PLAN, "region", "eu-west-1", "is for eu-west-1"),
        (RESERVATION, "region", "eu-west-1", "is for eu-west-1"),
        (RESERVATION, "platform", "Windows", "is for Windows instances"),
        (RESERVATION, "tenancy", "dedicated", "is for dedicated Linux instances"),
        (PLAN, "state,start", "queued,2020-09-01", ""),
        (PLAN, "region,platform,tenancy", "eu-west-1,Windows,dedicated", ""),
        (RESERVATION, "region,currency", "test-zone-1,EUR", ""),
    ],
)
def test_a_commitment_attracts_pods_only_where_aws_applies_it(row, columns, cells, note):
    ctx = cluster(1, f"{row},{cells}", kind=names.SPOT, header=f"{HEADER},{columns}")
    notes = describe_ignored(ctx.view, ctx.moment.wall)

    assert [note in text for text in notes] == [True] * bool(note)
    assert (ctx.bill is None) == (propose(ctx).command is None) == bool(note)


@pytest.mark.parametrize(
    ("label", "cells"),
    [({names.OS: "windows"}, "Windows,"), ({names.INSTANCE_TENANCY: "dedicated"}, ",dedicated")],
)
def test_a_reservation_covers_only_its_own_platform_and_tenancy(label, cells):
    special = node("special", M)[0]
    special = replace_fields(special, metadata__labels=special.metadata.labels | label)
    types = {M.name: replace(M, labels=M.labels | label)}
    required = Requirements.from_labels(label | {names.CAPACITY_TYPE: names.ON_DEMAND})
    offered = next(list_charges(types, types, required))

    def get_costs(row):
        ctx = cluster(1, row, others=[special], header=f"{HEADER},platform,tenancy")
        bill = read_bill(ctx.view, ctx.moment.wall)
        usual = ctx.view.node("n0")
        new = bill.without([usual, special]).get_cost(offered)
        return bill.get_saving([usual]), bill.get_saving([special]), new

    assert get_costs(f"{RESERVATION},,") == (0, 4, 4)
    assert get_costs(f"{RESERVATION},{cells}") == (4, 0, 0)
    assert get_costs(f"{PLAN},,") == (0, 0, 0)
