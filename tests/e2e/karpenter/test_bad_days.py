"""Consolidation beside real Karpenter while admission or a quota refuses new pods."""

import time
from contextlib import contextmanager

import pytest

from tests.support import ports
from tests.support.e2e.beside import get_phase
from tests.support.e2e.karpenter import conditions, deployment, node_pool
from tests.support.e2e.prometheus import watching_alerts
from unmoor.model import names

WATCH_S = 15.0
"""Many times the interval and the validation delay of the fast settings."""
ADMISSION = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "refuse"}}
POD_CREATION = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
POLICY = (
    ADMISSION
    | {
        "kind": "ValidatingAdmissionPolicy",
        "spec": {
            "matchConstraints": {"resourceRules": [POD_CREATION | {"operations": ["CREATE"]}]},
            "validations": [{"expression": "false", "message": "no pods today"}],
        },
    },
    ADMISSION
    | {
        "kind": "ValidatingAdmissionPolicyBinding",
        "spec": {"policyName": "refuse", "validationActions": ["Deny"]},
    },
)
QUOTA = {
    "apiVersion": "v1",
    "kind": "ResourceQuota",
    "metadata": {"name": "refuse", "namespace": "default"},
    "spec": {"hard": {"pods": "0"}},
}


@contextmanager
def refusing_pods(beside, *objects):
    def is_refused():
        probe = ("run", "probe", "--image=none", "--dry-run=server")
        return beside.plane.kubectl(*probe, check=False).returncode != 0

    beside.plane.create(*objects)
    try:
        beside.until("refusal of a pod", is_refused)
        yield
    finally:
        beside.plane.kubectl("delete", *(f"{obj['kind']}/refuse" for obj in objects))


def create_oversized(karpenter, beside, name, workloads, *flags):
    """Return the NodeClaims of an adopted pool that has only an expensive type so far."""
    disruption = {"consolidateAfter": "Never", "budgets": [{"nodes": "1"}]}
    karpenter.create_pool(node_pool(name, types=["r6a.2xlarge"], disruption=disruption))
    beside.cli("adopt", f"nodepool/{name}", *flags)
    for workload in workloads:
        karpenter.deploy(workload)
    return karpenter.claims(name)


def start_consolidating(beside, name):
    cheaper = node_pool(name, types=["r6a.2xlarge", "c6a.2xlarge"], disruption={"budgets": []})
    del cheaper["spec"]["disruption"]["budgets"]
    beside.patch("nodepool", name, {"spec": cheaper["spec"]})


def count_ready(beside, pool):
    pods = beside.plane.get("pods")["items"]
    own = (pod for pod in pods if pod["spec"]["nodeSelector"][names.NODE_POOL] == pool)
    running = (pod for pod in own if "deletionTimestamp" not in pod["metadata"])
    return sum(conditions(pod).get("Ready") == "True" for pod in running)


def test_consolidation_stops_and_alerts_while_admission_refuses_pods(karpenter, beside, tmp_path):
    pool, port = "refused", ports.free()
    beside.configure({"timing.workloadRecoveryTimeout": "10s"})
    beside.stop()
    beside.start(f"--metrics-port={port}")
    singles = [deployment(f"{pool}-{index}", pool=pool, cpu="3500m") for index in range(8)]
    claims = create_oversized(karpenter, beside, pool, singles, "--no-surge")
    assert len(claims) == 4

    with watching_alerts(tmp_path, port) as is_firing:
        with refusing_pods(beside, *POLICY):
            start_consolidating(beside, pool)
            command = beside.wait_for_phase(claims, "Succeeded")
            beside.wait_for_event(
                command["metadata"]["name"], "WorkloadNotRecovered", "no pods today"
            )
            beside.until("alert", lambda: is_firing("UnmoorWorkloadNotRecovered"))
            breaker = 'brake="workloads-not-recovered"'
            beside.until("alert", lambda: is_firing("UnmoorCircuitBreakerOpen", breaker))
            time.sleep(WATCH_S)  # noqa: TID251

            assert command["status"]["outcome"] == "NotRecovered"
            assert (count_ready(beside, pool), beside.count_evictions(pool)) == (6, 2)
            assert "have not recovered" in beside.cli("history")

        beside.until("end of the alert", lambda: not is_firing("UnmoorWorkloadNotRecovered"))
    # The alert ends once the new pods are starting, and the outcome changes once they are ready.
    beside.until(
        "late recovery", lambda: beside.commands(claims)[0]["status"]["outcome"] == "RecoveredLate"
    )
    beside.cli("pause", f"nodepool/{pool}", "--reason=the test is over")


def test_single_replicas_that_surge_stay_up_while_admission_refuses_pods(karpenter, beside):
    pool = "surging"
    beside.configure({"timing.surgeTimeout": "10s"})
    singles = [deployment(f"{pool}-{index}", pool=pool, cpu="3500m") for index in range(4)]
    claims = create_oversized(karpenter, beside, pool, singles)

    with refusing_pods(beside, *POLICY):
        start_consolidating(beside, pool)
        command = beside.wait_for_phase(claims, "Cancelled")
        time.sleep(WATCH_S)  # noqa: TID251

        assert "no pods today" in command["status"]["message"]
        assert (count_ready(beside, pool), beside.count_evictions(pool)) == (4, 0)
        beside.cli("pause", f"nodepool/{pool}", "--reason=the test is over")


@pytest.mark.parametrize(("pool", "flags"), [("quota", []), ("no-surge", ["--no-surge"])])
def test_consolidation_is_cancelled_instead_of_taking_the_last_replica(
    karpenter, beside, pool, flags
):
    beside.configure()
    claims = create_oversized(
        karpenter, beside, pool, [deployment(pool, pool=pool, replicas=2)], *flags
    )

    with refusing_pods(beside, QUOTA):
        start_consolidating(beside, pool)
        beside.wait_for_phase(claims, "Cancelled")
        node = claims[0]["status"]["nodeName"]
        beside.wait_for_event(node, "DeprovisioningCancelled", "exceeded quota")
        time.sleep(WATCH_S)  # noqa: TID251

        assert [get_phase(command) for command in beside.commands(claims)] == ["Cancelled"]
        assert (count_ready(beside, pool), beside.count_evictions(pool)) == (1, 1)

    beside.wait_for_phase(claims, "Succeeded")
    assert count_ready(beside, pool) == 2
