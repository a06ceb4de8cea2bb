"""A node is replaced even if its pool has moved to instance types that unmoor does not know."""

import json

import msgspec
import pytest

from tests.support import builders
from tests.support.app.kubectl_dumps import encode_list, first_command, obj, pod, read_inventory
from tests.support.app.rollouts import node_class, rolled_pool
from tests.support.app.running_work import after
from tests.support.app.v1_dumps import member, plan, plan_commands, read_report, requirement
from tests.support.lifecycle.beside import OLD
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from tests.support.sim.stand_in import TYPES_JSON
from unmoor.analysis.apply.preconditions import validate_command
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import names
from unmoor.model.cloudprovider.catalog_gaps import parse_type_name
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.disruption import (
    CHOSEN_BY_KARPENTER,
    DisruptionPhase,
    ExclusionReason,
    NodeExclusion,
    ReplacementSpec,
)
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS
from unmoor.policy.context.context import DisruptionContext
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble

NEW_FAMILY = requirement(names.INSTANCE_FAMILY, "r99g")
NEW_POOL = rolled_pool(requirements=[NEW_FAMILY])
REPLACED = "drift/replace a"


def drifted(*pools, **pod_spec):
    return [*pools, node_class(), *member("a", "Drifted"), pod("p", "a", cpu="7", **pod_spec)]


def overdue(**pod_spec):
    types = requirement(names.INSTANCE_TYPE, "m5.large", "r99g.2xlarge")
    pool = rolled_pool(requirements=[types], annotations={names.REPAIR: "[]"})
    marks = {names.STATUS_CHECK_FAILED: after(hours=-1), names.WAITING_SINCE: after(hours=-73)}
    return [pool, node_class(), *member("a", annotations=marks), pod("p", "a", cpu="7", **pod_spec)]


def with_types(*type_names):
    return rolled_pool(requirements=[requirement(names.INSTANCE_TYPE, *type_names)])


def load(items, *priced, mode=""):
    listed = {(name, "eu-west-1a", names.ON_DEMAND): 1.0 for name in priced}
    prices = PriceSource(
        karpenter_book=PriceBook(name="metrics", listed=listed) if priced else None
    )
    return assemble(read_inventory(encode_list(*items)), prices, mode=mode)


CASES = {
    "a new family": (drifted(NEW_POOL), REPLACED),
    "the known type is too small": (drifted(with_types("m5.large", "r99g.2xlarge")), REPLACED),
    "another pool": (
        drifted(with_types("m5.large"), rolled_pool("new", requirements=[NEW_FAMILY])),
        REPLACED,
    ),
    "an expiring node": (
        [NEW_POOL, node_class(), *member("a", expireAfter="121m"), pod("p", "a")],
        "expiration/replace a",
    ),
    "a node that is only underutilized": ([NEW_POOL, *member("a"), pod("p", "a")], ""),
    "all types are known": (drifted(with_types("m5.large")), ""),
    "the pod needs its old type": (drifted(NEW_POOL, nodeSelector={NEW_FAMILY["key"]: "m5"}), ""),
    "the pod needs another label": (drifted(NEW_POOL, nodeSelector={"team": "a"}), ""),
    "the pool is full": (drifted(rolled_pool(requirements=[NEW_FAMILY], limits={"cpu": 12})), ""),
}


@pytest.mark.parametrize(("items", "command"), CASES.values(), ids=CASES)
def test_karpenter_chooses_only_where_an_unknown_type_could_help(items, command):
    assert first_command(load(items)) == command


@pytest.mark.parametrize(
    ("selector", "command"), [({}, "repair/replace a"), ({"team": "a"}, "repair/delete a")]
)
def test_an_unknown_type_is_tried_after_the_maximum_wait_if_it_could_help(selector, command):
    assert first_command(load(overdue(nodeSelector=selector))) == command


@pytest.mark.parametrize(
    ("is_shortage", "backoffs", "action"),
    [(True, 0.9, "replace"), (True, 1.1, "delete"), (False, 0.9, "delete")],
)
def test_an_overdue_node_tries_again_for_a_while_after_a_capacity_error(
    is_shortage, backoffs, action
):
    snapshot = load(overdue())
    view, failed = snapshot.store, NodeExclusion(ExclusionReason.REPLACEMENT_FAILED)
    command = builders.disruption(
        method="repair",
        phase=DisruptionPhase.CANCELLED,
        finished_at=snapshot.moment.plus(
            -backoffs * view.settings.timing.max_replacement_backoff_s
        ),
        excluded={"a": failed},
        insufficient_capacity=is_shortage,
    )
    replacement = ReplacementSpec(name="new", node_pool="main", price_book=CHOSEN_BY_KARPENTER)
    view.put(DISRUPTIONS, builders.replace_fields(command, spec__replacements=(replacement,)))

    assert first_command(snapshot) == f"repair/{action} a"


def test_without_karpenters_prices_an_unknown_family_is_only_a_warning():
    snapshot = load(drifted(NEW_POOL))

    rules = {finding.rule for finding in run_checks(snapshot.store, snapshot.moment)}

    assert rules & {"instance-types-unknown", "provisioner-unusable"} == {"instance-types-unknown"}


def test_standalone_mode_has_no_karpenter_to_choose():
    assert first_command(load(drifted(NEW_POOL), mode="standalone")) == ""


@pytest.mark.parametrize(("priced", "exists"), [("r99g.2xlarge", True), ("c99g.large", False)])
def test_karpenters_prices_tell_a_new_family_from_a_typo(priced, exists):
    snapshot = load(drifted(NEW_POOL), "m5.2xlarge", priced)

    rules = {finding.rule for finding in run_checks(snapshot.store, snapshot.moment)}

    assert (first_command(snapshot) == REPLACED) is exists
    assert ("provisioner-unusable" in rules) is not exists
    assert f"does not know ({priced})" in " ".join(snapshot.notes)


@pytest.mark.parametrize(
    "command", ["plan", "explain node/a", "explain pod/shop/p", "explain nodepool/main", "check"]
)
def test_reports_say_that_karpenter_chooses(command):
    assert "Karpenter chooses" in read_report(drifted(NEW_POOL), *command.split())


def test_a_plan_with_an_unknown_type_can_be_applied():
    snapshot = load(drifted(NEW_POOL))
    document = msgspec.convert(plan(drifted(NEW_POOL)), PlanDocument)
    view = snapshot.store.freeze()

    command = validate_command(view, document, 0, [view.node("a")], snapshot.moment)

    assert command.plan.has_unknown_types


def test_the_requests_include_the_daemon_sets():
    template = {"spec": {"containers": pod("agent", "", cpu="500m")["spec"]["containers"]}}
    agent = obj("DaemonSet", "agent", spec={"template": template})

    [command] = plan_commands([*drifted(NEW_POOL), agent])

    assert command["replacements"][0]["requests"]["cpu"] == "7500m"


@pytest.mark.parametrize("tenancy", names.TENANCIES)
def test_a_node_from_before_the_tenancy_label_has_not_drifted(tenancy):
    labelled = member("a", labels={names.INSTANCE_TENANCY: tenancy})

    commands = plan_commands([rolled_pool(), node_class(), *labelled, *member("b")])

    assert {command["method"] for command in commands} == {"consolidation"}


@pytest.mark.parametrize(("cpu", "expected"), [("8", "r99g.large"), ("2", "unknown")])
def test_a_type_is_known_from_its_first_node_but_its_family_is_not(cpu, expected):
    node, claim = member("new", labels=parse_type_name("r99g.large"))
    node["status"]["allocatable"] = node["status"]["allocatable"] | {"cpu": cpu}

    command, *_ = plan_commands([*drifted(NEW_POOL), node, claim, pod("q", "new", cpu="2")])

    assert command["replacements"][0]["instanceTypes"] == [expected]


def test_the_nodes_of_a_gang_are_replaced_together():
    items = [NEW_POOL, node_class()]
    for name in "ab":
        group = {"podGroupName": "g"}
        items += [*member(name, "Drifted"), pod(name, name, cpu="7", schedulingGroup=group)]

    [command] = plan_commands(items)

    assert (command["nodes"], len(command["replacements"])) == (["a", "b"], 2)


def test_an_observed_replacement_does_not_seem_to_block_other_nodes():
    snapshot = load([*drifted(NEW_POOL), *member("empty")])

    ctx = DisruptionContext(snapshot.store.freeze(), snapshot.moment, observed_removals=["a"])

    assert ctx.simulation.with_cordoned(["empty"]).simulate_removal(["empty"]).is_feasible


async def move_pool(cluster, instance_type, replicas=3, cpu="1", **spec):
    """Move the pool to a type that only the stand-in for Karpenter knows."""
    cluster.karpenter.types_file.write_text(json.dumps(json.loads(TYPES_JSON)[-1:]))
    cluster.add_pool(**spec)
    cluster.add_node("old")
    cluster.deploy(replicas=replicas, cpu=cpu)
    await cluster.run_for(10)
    capacity_type = requirement(names.CAPACITY_TYPE, names.ON_DEMAND)
    requirements = [requirement(names.INSTANCE_TYPE, instance_type), capacity_type]
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"requirements": requirements}}}})
    cluster.set_conditions(OLD, "Drifted")
    await cluster.start()


@with_cluster(BESIDE)
async def test_the_pods_move_once_the_unknown_node_is_ready(cluster):
    cluster.karpenter.launches = False
    await move_pool(cluster, "medium")
    pods = cluster.get_names(PODS)
    await cluster.until(lambda: cluster.created)
    await cluster.start()
    await cluster.run_for(10)
    assert cluster.get_names(PODS) == pods

    cluster.karpenter.launches = True
    await cluster.until(lambda: cluster.phases() == ["Succeeded"])

    [new] = cluster.get_names(NODES)
    assert [p["spec"]["nodeName"] for p in cluster.get_all(PODS)] == [new] * 3


@pytest.mark.parametrize(
    ("instance_type", "spec", "cause"),
    [
        ("small", {}, "not all pods would schedule"),
        ("medium", {"limits": {"cpu": 11}}, "limits.cpu"),
    ],
)
@with_cluster(BESIDE)
async def test_no_pod_is_evicted_if_the_real_node_does_not_suit(
    cluster, instance_type, spec, cause
):
    await move_pool(cluster, instance_type, replicas=1, cpu="3", **spec)
    pods = cluster.get_names(PODS)

    await cluster.until(lambda: {"Cancelled", "Failed"} & set(cluster.phases()))

    [drift] = (c for c in cluster.get_all(DISRUPTIONS) if c["spec"]["method"] == "drift")
    assert cause in str(drift["status"])
    await cluster.run_for(30)
    assert cluster.get_names(PODS) == pods


@with_cluster(BESIDE)
async def test_the_pods_are_divided_if_karpenter_has_no_type_for_them_all(cluster):
    cluster.karpenter.sold_out = {names.ON_DEMAND}
    await move_pool(cluster, "small", replicas=4)
    await cluster.until(lambda: {"Cancelled", "Failed"} & set(cluster.phases()))
    cluster.karpenter.sold_out = set()

    await cluster.until(lambda: "old" not in cluster.get_names(NODES))

    assert [c["spec"]["resources"]["requests"]["cpu"] for c in cluster.created] == ["4", "2", "2"]
