"""Commitments in a running controller. A small node lists at 0.2 USD/h, and at 0.067 on spot."""

import msgspec

from tests.support.lifecycle.beside import OLD, add_oversized, reach
from tests.support.scenarios import objects
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.analysis.history import build_entry
from unmoor.model import kinds, names
from unmoor.model.config.commitments import HEADER, SETTING
from unmoor.model.disruption import Disruption

ANY_CAPACITY = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["spot", "on-demand"]}


def allow_spot(pool):
    spec = pool["spec"]["template"]["spec"]
    others = (r for r in spec["requirements"] if r["key"] != names.CAPACITY_TYPE)
    spec["requirements"] = [*others, ANY_CAPACITY]


def commit(cluster, usd_per_h, state="active"):
    ref, body = objects.settings("karpenter")
    if not cluster.server.has(ref):
        cluster.server.create(ref, body)
    text = f"{HEADER},state\ncompute,,,,{usd_per_h},50%,,{state}"
    cluster.server.patch(ref, {"data": {SETTING: text}})


def list_capacity_types(cluster):
    return [n["metadata"]["labels"][names.CAPACITY_TYPE] for n in cluster.get_all(kinds.NODES)]


@with_cluster(BESIDE)
async def test_pods_return_from_spot_to_a_new_commitment_and_stay(cluster):
    add_oversized(cluster, "small", edit=allow_spot)
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])
    assert list_capacity_types(cluster) == [names.SPOT]

    commit(cluster, 0.15)
    cluster.karpenter.launch_labels = {names.INSTANCE_TYPE: "small"}
    await cluster.until(lambda: cluster.phases() == ["Succeeded"] * 2)
    await cluster.run_for(120)

    assert (list_capacity_types(cluster), len(cluster.phases())) == ([names.ON_DEMAND], 2)
    commands = (msgspec.convert(c, Disruption) for c in cluster.get_all(kinds.DISRUPTIONS))
    entry = build_entry(max(commands, key=lambda command: command.sort_key))
    assert (
        round(entry.real_saving_per_hour, 3) == round(entry.predicted_saving_per_hour, 3) == 0.067
    )
    assert (round(entry.list_saving_per_hour, 3), entry.unused_commitment_per_hour) == (
        -0.133,
        0.05,
    )


@with_cluster(BESIDE)
async def test_a_launched_replacement_that_would_raise_the_bill_is_given_up(cluster):
    add_oversized(cluster, edit=allow_spot)
    await reach(cluster, "Launching")

    commit(cluster, 1)
    cluster.karpenter.launches = True
    await cluster.until(lambda: "Cancelled" in cluster.phases())

    assert "would raise the bill by 0.06667 USD/h" in str(cluster.get_all(kinds.DISRUPTIONS))
    assert "deletionTimestamp" not in cluster.server.get(OLD)["metadata"]


@with_cluster(BESIDE)
async def test_a_drifted_prepaid_node_is_replaced_on_demand(cluster):
    add_oversized(cluster, "small", edit=allow_spot)
    commit(cluster, 0.1)
    cluster.set_conditions(OLD, "Drifted")
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    [claim] = cluster.created
    assert ANY_CAPACITY | {"values": [names.ON_DEMAND]} in claim["spec"]["requirements"]


@with_cluster(BESIDE)
async def test_drift_falls_back_to_spot_if_the_covered_capacity_is_sold_out(cluster):
    add_oversized(cluster, "small", edit=allow_spot)
    commit(cluster, 0.1)
    cluster.set_conditions(OLD, "Drifted")
    cluster.karpenter.sold_out = {names.ON_DEMAND}
    await cluster.until(lambda: cluster.get_all(kinds.PODS))
    await cluster.start()
    await cluster.until(lambda: "Succeeded" in cluster.phases())

    assert list_capacity_types(cluster) == [names.SPOT]


@with_cluster(BESIDE)
async def test_a_retired_plan_keeps_no_node_on_demand_and_is_reported(cluster):
    add_oversized(cluster, "small", edit=allow_spot)
    commit(cluster, 1, "retired")
    await cluster.start()
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    assert list_capacity_types(cluster) == [names.SPOT]
    [event] = (e for e in cluster.get_all(kinds.EVENTS) if e["reason"] == "CommitmentIgnored")
    assert "row 2 has the state 'retired', so it does not count" in event["message"]
