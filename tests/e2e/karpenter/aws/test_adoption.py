"""The getting-started pool beside the AWS provider, from `check` to `release`."""

import json
import os
import subprocess

import pytest

from tests.support.e2e.aws_provider import TERMINATING, build_requirements
from tests.support.e2e.beside import find_starting, is_drifted, is_tainted
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE, deployment, requirement
from unmoor.model import names

PRICES = "--karpenter-metrics=leader"


@pytest.fixture(scope="module")
def has_all_types():
    return True


def wait_for_cheaper_node(karpenter, beside, old):
    command = beside.wait_for_phase([old], "Succeeded")
    [new] = karpenter.live_claims("shop")
    assert [r["name"] for r in command["spec"]["replacements"]] == [new["metadata"]["name"]]
    assert karpenter.get_price(new) < karpenter.get_price(old)
    assert not is_drifted(new)
    return new


def test_a_pool_is_checked_planned_adopted_and_consolidated(karpenter, beside, tmp_path):
    beside.configure({"unmoor.workloadMoveCooldown": "0s", "timing.instanceTypesTTL": "20s"})
    karpenter.add_pool("shop")
    karpenter.deploy(deployment("shop", pool="shop", replicas=14))
    karpenter.plane.kubectl("scale", "deployment/shop", "--replicas=3")
    [large] = karpenter.claims("shop")
    beside.wait_for_real_prices()

    assert not [f for f in beside.read("check")["findings"] if f["severity"] == "error"]
    what_if = "--set=nodepool/shop.spec.disruption.consolidateAfter=0s"
    plan = beside.read("plan", PRICES, what_if)
    dump = str(tmp_path / "dump.json")
    beside.cli("dump", dump, f"--namespace={NAMESPACE}")
    assert read_dump_plan(karpenter, dump, PRICES, what_if)["after"] == plan["after"]

    beside.cli("adopt", "nodepool/shop")
    beside.patch("nodepool", "shop", {"spec": {"disruption": {"consolidateAfter": "0s"}}})
    small = wait_for_cheaper_node(karpenter, beside, large)
    assert plan["before"]["pricePerHour"] == pytest.approx(karpenter.get_price(large))
    assert plan["after"]["pricePerHour"] == pytest.approx(karpenter.get_price(small))

    either = requirement(names.CAPACITY_TYPE, names.ON_DEMAND, names.SPOT)
    beside.edit_template("shop", requirements=build_requirements(either))
    spot = wait_for_cheaper_node(karpenter, beside, small)
    assert spot["metadata"]["labels"][names.CAPACITY_TYPE] == names.SPOT
    assert beside.count_karpenters_claims("shop") == 1
    assert beside.count_evictions("shop") == 6


def read_dump_plan(karpenter, dump, *args):
    command = [UNMOOR, "plan", f"--from={dump}", f"--namespace={NAMESPACE}", "--output=json", *args]
    env = os.environ | {"KUBECONFIG": str(karpenter.plane.kubeconfig)}
    return json.loads(subprocess.check_output(command, env=env))


def test_release_during_a_command_hands_the_rollout_to_karpenter(karpenter, beside):
    karpenter.add_pool("web")
    karpenter.deploy(deployment("web", pool="web"))
    beside.cli("adopt", "nodepool/web")
    old = karpenter.claims("web")
    replacement = beside.hold_replacement("web")

    beside.cli("release", "nodepool/web")

    beside.wait_for_phase(old, "Cancelled")
    karpenter.wait("nodeclaim", replacement["metadata"]["name"], TERMINATING)
    assert not is_tainted(karpenter.plane.get("node", old[0]["status"]["nodeName"]))
    assert beside.count_evictions("web") == 0
    withdrawn = {replacement["status"]["nodeName"]}
    [node] = beside.until("Karpenter's node", lambda: set(find_starting(beside, "web")) - withdrawn)
    karpenter.plane.kubectl("taint", "node", node, "starting-")
    karpenter.wait("nodeclaim", old[0]["metadata"]["name"], TERMINATING)
    assert beside.count_karpenters_claims("web") == 2
    assert len(beside.commands(old)) == 1
