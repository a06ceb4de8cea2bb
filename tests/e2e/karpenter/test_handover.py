"""``unmoor adopt`` and ``unmoor release``, and Karpenter's Lease, with real Karpenter."""

import asyncio
import json
import subprocess

from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE, TIMEOUT_S, conditions, deployment, node_pool
from unmoor.app.connect import connect
from unmoor.app.karpenter import read_status
from unmoor.model import handover
from unmoor.runtime.clock import SystemClock


def unmoor(karpenter, *args):
    command = [UNMOOR, *args, f"--kubeconfig={karpenter.plane.kubeconfig}"]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)


def test_karpenter_keeps_an_empty_node_from_adopt_until_release(karpenter):
    plane = karpenter.plane
    budgets = [{"nodes": "10%"}, {"nodes": "1", "reasons": ["Unhealthy"]}]
    before = karpenter.create_pool(node_pool("web", disruption={"budgets": budgets}))
    karpenter.deploy(deployment("web", pool="web"))
    [claim] = karpenter.claims("web")

    adopted = unmoor(karpenter, "adopt", "nodepool/web")
    assert adopted.returncode == 0, adopted.stderr
    plane.kubectl("delete", "deployment", "web")

    subject = "involvedObject.kind=NodePool,involvedObject.name=web"
    query = ("events", f"--field-selector=reason=DisruptionBlocked,{subject}")
    karpenter.until(
        "event on the budget",
        lambda: any("Empty" in event["message"] for event in plane.get(*query)["items"]),
    )
    [kept] = karpenter.claims("web")
    assert "deletionTimestamp" not in kept["metadata"]
    assert "Drifted" not in conditions(kept)

    released = unmoor(karpenter, "release", "--all")
    assert released.returncode == 0, released.stderr

    after = plane.get("nodepool", "web")
    assert after["spec"] == before["spec"]
    assert after["metadata"]["annotations"] == before["metadata"]["annotations"]
    karpenter.wait("nodeclaim", claim["metadata"]["name"], "--for=delete")


def test_the_printed_patch_hands_the_pool_over(karpenter):
    karpenter.create_pool(node_pool("gitops"))
    patch = unmoor(karpenter, "adopt", "gitops", "--print-patch").stdout

    karpenter.plane.kubectl("patch", "nodepool/gitops", "--type=merge", f"--patch={patch}")

    pool = karpenter.plane.get("nodepool", "gitops")
    assert handover.is_handed_over(handover.get_annotations(pool), handover.get_budgets(pool))


def test_the_lease_is_stale_from_a_freeze_of_karpenter_until_its_restart(karpenter):
    async def read():
        clock = SystemClock()
        async with connect(str(karpenter.plane.kubeconfig), "", clock) as api:
            return await read_status(api, clock)

    def status():
        return asyncio.run(read())

    assert (status().state, status().namespace) == ("alive", NAMESPACE)
    karpenter.pause()
    karpenter.until("stale Lease", lambda: status().state == "stale")
    karpenter.restart()
    assert status().state == "alive"


def test_the_kwok_provider_publishes_no_prices(karpenter):
    url = f"http://127.0.0.1:{karpenter.metrics_port}/metrics"

    result = unmoor(karpenter, "plan", f"--karpenter-metrics={url}")

    assert result.returncode == 1
    assert "there are no prices" in result.stderr


def test_a_server_side_apply_can_change_the_budgets_after_a_release(karpenter):
    def apply(nodes):
        pool = node_pool("applied", disruption={"budgets": [{"nodes": nodes}]})
        karpenter.plane.kubectl("apply", "--server-side", "--filename=-", input=json.dumps(pool))

    apply("1")
    assert "kubectl manages the pool" in unmoor(karpenter, "adopt", "applied").stdout
    released = unmoor(karpenter, "release", "applied")
    assert released.returncode == 0, released.stderr

    apply("2")

    [budget] = handover.get_budgets(karpenter.plane.get("nodepool", "applied"))
    assert budget["nodes"] == "2"


def test_a_budget_written_without_reasons_limits_expiration(karpenter):
    """Karpenter 1.16 fills in the reasons, and its CRD has none for expiration."""
    for name, nodes in (("frozen", "0"), ("open", "1")):
        disruption = {"consolidateAfter": "Never", "budgets": [{"nodes": nodes}]}
        pool = node_pool(name, disruption=disruption)
        pool["spec"]["template"]["spec"]["expireAfter"] = "8h"
        karpenter.create_pool(pool)
        karpenter.deploy(deployment(name, pool=name))
    adopted = unmoor(karpenter, "adopt", "frozen", "open")
    assert adopted.returncode == 0, adopted.stderr

    plan = json.loads(unmoor(karpenter, "plan", "--wait=7h", "--output=json").stdout)

    [claim] = karpenter.claims("open")
    expirations = [command for command in plan["commands"] if command["method"] == "expiration"]
    replaced = [node for command in expirations for node in command["nodes"]]
    assert replaced == [claim["status"]["nodeName"]]
