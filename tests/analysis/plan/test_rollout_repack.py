"""The repack of a rollout in plans, in `apply` and in a running controller."""

import json

import msgspec
import pytest

from tests.support import karpenter_dump
from tests.support.analysis.plan_validator.inputs import read_json
from tests.support.analysis.plan_validator.validate import validate_plan
from tests.support.analysis.random_dumps import run_plan
from tests.support.app.kubectl_dumps import load_snapshot, obj, pod
from tests.support.app.v1_dumps import SIZES, member, node_pool, plan, requirement
from unmoor.analysis.apply import preconditions
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.model import names
from unmoor.model.config.commitments import HEADER
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.sim import virtual_time
from unmoor.sim.replay.run import ReplayScenario, replay


def build_cluster(*capacity_types):
    """Return two drifted nodes, each of which is on demand for the sake of one small pod."""
    allowed = requirement(names.CAPACITY_TYPE, names.SPOT, names.ON_DEMAND, *capacity_types)
    disruption = {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "Never"}
    disruption["budgets"] = [{"nodes": "1"}]
    settings = obj("ConfigMap", CONFIG_MAP_NAME, data={"unmoor.driftCanary": "false"})
    settings["metadata"]["namespace"] = NAMESPACE
    items = [settings, node_pool(requirements=[allowed, SIZES], disruption=disruption)]
    for name in "ab":
        strict = pod(f"db-{name}", name, cpu="1500m")
        flexible = pod(f"web-{name}", name, cpu="6")
        strict["spec"]["nodeSelector"] = {names.CAPACITY_TYPE: names.ON_DEMAND}
        for own in strict["metadata"], flexible["metadata"]:
            [owner] = own["ownerReferences"]
            own["ownerReferences"] = [owner | {"name": own["name"], "uid": f"rs-{own['name']}"}]
        items += [*member(name, "Drifted"), strict, flexible]
    return items


def list_first_launches(result):
    launched = result["commands"][0]["replacements"]
    return sorted((new["instanceTypes"][0], new["capacityType"]) for new in launched)


def test_apply_keeps_the_planned_replacements():
    result, snapshot = plan(build_cluster()), load_snapshot(*build_cluster())
    view, document = snapshot.store.freeze(), msgspec.convert(result, PlanDocument)

    command = preconditions.validate_command(view, document, 0, [view.node("a")], snapshot.moment)

    # The on-demand node also has room for the small pod of the next node.
    assert list_first_launches(result) == [("m5.2xlarge", "spot"), ("m5.xlarge", "on-demand")]
    assert command.is_repack
    assert {new.instance_types[0] for new in command.replacements} == {"m5.2xlarge", "m5.xlarge"}


@pytest.mark.slow
def test_the_controller_reaches_the_planned_price_with_one_eviction_per_pod():
    snapshot, planned = load_snapshot(*build_cluster()), plan(build_cluster())

    report = virtual_time.run(replay(snapshot, ReplayScenario(hours=0.2, churn=0)))

    stats = msgspec.to_builtins(report.stats)
    assert not report.crashes
    assert (stats["evictions"], stats["launchedNodes"], stats["unplannedNodes"]) == (4, 3, 0)
    assert stats["pricePerHourAfter"] == pytest.approx(planned["after"]["pricePerHour"], rel=0.05)


@pytest.mark.parametrize(("usd_per_h", "is_repack"), [(0.1, True), (0.4, False)])
def test_pods_leave_for_spot_only_while_other_nodes_use_up_a_commitment(
    tmp_path, usd_per_h, is_repack
):
    path = tmp_path / "commitments.csv"
    path.write_text(f"{HEADER}\ncompute,,,,{usd_per_h},50%,")

    result = plan(build_cluster(), "--commitments", str(path))

    assert result["commands"][0]["isRepack"] is is_repack


def test_a_replacement_that_could_use_a_capacity_reservation_is_not_split():
    reservation = {"id": "cr-1", "instanceType": "m5.2xlarge", "availabilityZone": "eu-west-1a"}
    node_class = obj(
        "EC2NodeClass",
        "class",
        spec={"capacityReservationSelectorTerms": [{"id": "cr-1"}]},
        status={"capacityReservations": [reservation | {"state": "active"}]},
    )
    items = build_cluster(names.RESERVED)
    allowed = requirement(names.CAPACITY_TYPE, names.ON_DEMAND, names.RESERVED)
    terms = {"nodeSelectorTerms": [{"matchExpressions": [allowed]}]}
    for spec in (item["spec"] for item in items if "nodeSelector" in item.get("spec", ())):
        del spec["nodeSelector"]
        spec["affinity"] = {
            "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}
        }

    assert len(list_first_launches(plan(items))) == 2
    assert len(list_first_launches(plan([*items, node_class]))) == 1


@pytest.mark.slow
def test_the_drift_of_the_recorded_cluster_ends_near_its_lower_bound(tmp_path):
    dump, path = read_json(karpenter_dump.DUMP), tmp_path / "drifted.json"
    for item in dump["items"]:
        if item["kind"] == "NodePool":
            item["spec"]["disruption"]["budgets"] = [{"nodes": "10%"}]
        elif item["kind"] == "NodeClaim":
            conditions = item["status"]["conditions"]
            conditions.append(conditions[0] | {"type": "Drifted", "status": "True"})
    path.write_text(json.dumps(dump))

    result = run_plan(path, f"--prices={karpenter_dump.TYPES}", "--method=drift")

    assert validate_plan(dump["items"], result, read_json(karpenter_dump.TYPES)) == []
    # Plain packing ends 26% above the bound.
    assert result["after"]["pricePerHour"] <= 1.13 * result["bound"]["pricePerHour"]
