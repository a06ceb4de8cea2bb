"""NodeOverlays change the prices and capacities in a plan."""

import pytest

from tests.support.app.kubectl_dumps import (
    encode_list,
    first_command,
    load_snapshot,
    pod,
    propose,
    read_inventory,
)
from tests.support.app.rollouts import rolled_pool
from tests.support.app.v1_dumps import (
    member,
    node_pool,
    overlay,
    plan,
    plan_commands,
    read_report,
    requirement,
    run,
)
from unmoor.app.karpenter import PRICE_METRIC, parse_metrics
from unmoor.lifecycle.beside.prices import reconcile
from unmoor.model import names
from unmoor.model.cloudprovider.price_status import PriceStatus
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.cost.savings import NodePricer
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble

LIST_PRICE = 0.384
CLUSTER = [node_pool(), *member("a"), pod("p", "a")]
CURRENT = requirement(names.INSTANCE_TYPE, "m5.2xlarge")
NOT_READY = {"status": {"conditions": [{"type": "Ready", "status": "False", "reason": "Conflict"}]}}


def get_price(snapshot):
    return NodePricer(snapshot.store).get_price(snapshot.store.node("a"))


@pytest.mark.parametrize(
    ("overlays", "price"),
    [
        ([overlay(price="0.5")], 0.5),
        ([overlay(priceAdjustment="-25%")], 0.288),
        ([overlay(priceAdjustment="+0.016")], 0.4),
        ([overlay(priceAdjustment="-1")], 0),
        ([overlay("a", price="1"), overlay("b", price="2", weight=5)], 2),
        ([overlay("b", price="2"), overlay("a", price="1")], 1),
        ([overlay("a", capacity={"x.io/y": 1}, weight=5), overlay("b", price="2")], 2),
        ([overlay("a", requirement(names.CAPACITY_TYPE, "spot"), price="1")], LIST_PRICE),
        ([overlay("a", requirement(names.ZONE, "eu-west-1a"), price="1")], 1),
        ([overlay("a", requirement(names.INSTANCE_CPU, "4", operator="Gt"), price="1")], 1),
        ([overlay("a", requirement(names.NODE_POOL, "main"), price="1")], 1),
        ([overlay("a", requirement(names.NODE_POOL, "other"), price="1")], LIST_PRICE),
        ([overlay("a", requirement("team", "x"), price="1")], LIST_PRICE),
    ],
)
def test_price_of_a_node(overlays, price):
    assert get_price(load_snapshot(*CLUSTER, *overlays)) == pytest.approx(price, abs=1e-6)


def test_a_discounted_node_is_not_replaced_also_in_an_anonymized_dump():
    items = [*CLUSTER, overlay("plan", CURRENT, priceAdjustment="-80%")]

    assert len(plan_commands(CLUSTER)) == 1
    assert plan_commands(items) == plan_commands(run(items, "dump", "-", "--anonymise")) == []
    assert "prices and capacities include NodeOverlay plan" in read_report(items, "plan")


def test_a_replacement_has_its_adjusted_price():
    cheap = overlay("plan", requirement(names.INSTANCE_TYPE, "m5.xlarge"), price="0.01")

    assert plan([*CLUSTER, cheap])["after"]["pricePerHour"] == 0.01


def test_prices_from_karpenter_are_not_adjusted_again():
    labels = 'instance_type="m5.2xlarge",zone="eu-west-1a",capacity_type="on-demand"'
    prices = PriceSource(karpenter_book=parse_metrics(f"{PRICE_METRIC}{{{labels}}} 0.192\n"))
    inventory = read_inventory(encode_list(*CLUSTER, overlay(priceAdjustment="-50%")))

    assert get_price(assemble(inventory, prices)) == 0.192


@pytest.mark.parametrize("has_metrics", [True, False])
def test_the_overlay_of_one_pool_makes_karpenters_prices_unreliable(has_metrics):
    labels = 'instance_type="m5.2xlarge",zone="eu-west-1a",capacity_type="on-demand"'
    book = parse_metrics(f"{PRICE_METRIC}{{{labels}}} 0.192\n") if has_metrics else None
    half = overlay("half", requirement(names.NODE_POOL, "other"), priceAdjustment="-50%")
    inventory = read_inventory(encode_list(*CLUSTER, rolled_pool("other"), half))
    snapshot = assemble(inventory, PriceSource(karpenter_book=book))
    status = Observation(snapshot.moment, PriceStatus(source=snapshot.prices))
    snapshot.store.record(QueryKind.PRICES, "all", status)

    events = reconcile(snapshot.store, "all", None, snapshot.moment).effects

    for messages in (snapshot.notes, [event.message for event in events]):
        assert any("half changes the prices of only some" in m for m in messages) is has_metrics


def test_capacity_lets_a_type_run_pods_that_request_it():
    container = {"name": "c", "resources": {"requests": {"x.io/fuse": "1"}}}
    items = [node_pool(), *member("a"), pod("p", "a", containers=[container])]
    fuse = overlay("fuse", requirement(names.INSTANCE_TYPE, "m5.xlarge"), capacity={"x.io/fuse": 2})

    assert first_command(load_snapshot(*items)) == ""
    [node_claim] = propose(load_snapshot(*items, fuse)).command.replacements
    assert node_claim.instance_types == ("m5.xlarge",)


@pytest.mark.parametrize(
    ("item", "warning"),
    [
        (overlay(price="cheap"), "spec.price is 'cheap'"),
        (overlay(priceAdjustment="10%"), "spec.priceAdjustment is '10%'"),
        (overlay(price="1", priceAdjustment="+1"), "both spec.price and spec.priceAdjustment"),
        (overlay(price="1", capacity={"cpu": 1}), "spec.capacity has cpu"),
        (overlay(price="1", capacity={"x.io/y": "some"}), "not applied: spec.capacity"),
        (overlay("a", requirement("k", operator="Near"), price="1"), "spec.requirements"),
        (overlay(price="1") | NOT_READY, "it is not ready (Conflict)"),
        (overlay("a", requirement("team", "x"), price="1"), "NodeOverlay a is not applied"),
    ],
)
def test_an_overlay_that_is_not_applied_is_reported(item, warning):
    assert get_price(load_snapshot(*CLUSTER, item)) == LIST_PRICE
    assert warning in read_report([*CLUSTER, item], "check")
