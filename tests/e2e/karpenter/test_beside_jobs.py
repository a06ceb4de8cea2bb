"""Drift waits for the work that the real Job controller would lose, and that wait ends."""

import pytest

from tests.support.e2e.karpenter import deployment, node_pool
from unmoor.model import names

DRIFT_ONLY = {"budgets": [{"nodes": "100%"}], "consolidateAfter": "Never"}
POD_GROUP_CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "podgroups.scheduling.volcano.sh"},
    "spec": {
        "group": "scheduling.volcano.sh",
        "names": {"kind": "PodGroup", "plural": "podgroups"},
        "scope": "Namespaced",
        "versions": [
            {
                "name": "v1beta1",
                "served": True,
                "storage": True,
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "x-kubernetes-preserve-unknown-fields": True,
                    }
                },
            }
        ],
    },
}


def list_running(beside, name):
    query = (f"--selector=app={name}", "--field-selector=status.phase=Running")
    return sorted(pod["metadata"]["name"] for pod in beside.plane.get("pods", *query)["items"])


def start_job(beside, name, **spec):
    """Run a Job on the only node of a new pool. Return the names of its pods."""
    beside.karpenter.create_pool(node_pool(name, types=["c6a.2xlarge"], disruption=DRIFT_ONLY))
    beside.cli("adopt", f"nodepool/{name}")
    template = deployment(name, pool=name, restartPolicy="Never")["spec"]["template"]
    meta = {"name": name, "namespace": "default"}
    spec |= {"template": template}
    beside.plane.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec})
    beside.until("running pods", lambda: len(list_running(beside, name)) == spec["parallelism"])
    beside.karpenter.wait_until_initialized(name)
    return list_running(beside, name)


def finish(beside, pod):
    status = '--patch={"status": {"phase": "Succeeded"}}'
    beside.plane.kubectl("patch", "pod", pod, "--subresource=status", "--type=merge", status)


def drift(beside, pool) -> str:
    """Drift the pool, and return the event that announces the deadline of its node."""
    (node,) = beside.nodes(pool)
    beside.patch(
        "nodepool", pool, {"spec": {"template": {"metadata": {"labels": {"edition": "2"}}}}}
    )
    return beside.wait_for_event(node["metadata"]["name"], "WaitDeadlineSet")


@pytest.mark.parametrize(
    ("name", "spec", "cause"),
    [
        ("queue", {"parallelism": 2}, "does not run an evicted pod again"),
        ("timed", {"parallelism": 1, "activeDeadlineSeconds": 600}, "activeDeadlineSeconds"),
    ],
)
def test_a_job_that_could_not_repeat_a_pod_finishes_before_its_node_goes(beside, name, spec, cause):
    beside.configure()
    *early, last = start_job(beside, name, **spec)
    for count, pod in enumerate(early, 1):
        finish(beside, pod)
        beside.karpenter.wait(f"job/{name}", f"--for=jsonpath={{.status.succeeded}}={count}")
    claims = beside.karpenter.claims(name)

    assert cause in drift(beside, name)
    assert (list_running(beside, name), beside.commands(claims)) == ([last], [])
    finish(beside, last)

    beside.wait_for_phase(claims, "Succeeded")
    beside.karpenter.wait(f"job/{name}", "--for=condition=Complete")
    assert beside.plane.get("job", name)["status"]["succeeded"] == spec["parallelism"]
    assert beside.count_evictions(name) == 0


def test_work_that_never_ends_loses_its_node_after_max_wait_despite_a_restart(beside):
    beside.configure({"unmoor.maxWait": "10s", "timing.workloadRecoveryTimeout": "1s"})
    start_job(beside, "endless", parallelism=1, backoffLimit=0)
    claims = beside.karpenter.claims("endless")

    drift(beside, "endless")
    beside.stop()
    beside.start()

    command = beside.wait_for_phase(claims, "Succeeded")
    assert command["spec"]["action"] == "replace"
    assert beside.count_evictions("endless") == 1


def test_the_pods_of_a_group_are_consolidated_once_it_needs_only_one(karpenter, beside):
    beside.configure()
    beside.plane.create(POD_GROUP_CRD)
    beside.plane.wait_for_crds()
    meta, spec = {"name": "loose", "namespace": "default"}, {"minMember": 2}
    group = {"apiVersion": "scheduling.volcano.sh/v1beta1", "kind": "PodGroup"}
    beside.plane.create(group | {"metadata": meta, "spec": spec})
    disruption = {"budgets": [{"nodes": "100%"}]}
    karpenter.create_pool(node_pool("loose", types=["c6a.2xlarge"], disruption=disruption))
    workload = deployment("loose", pool="loose", replicas=7)
    workload["spec"]["template"]["metadata"]["annotations"] = {names.VOLCANO_GROUP: "loose"}
    beside.cli("adopt", "nodepool/loose")
    karpenter.deploy(workload)
    # The first node is full before the second exists, so kube-scheduler has no choice.
    beside.plane.kubectl("scale", "deployment/loose", "--replicas=8")
    karpenter.wait("deployment/loose", "--for=jsonpath={.status.readyReplicas}=8")
    karpenter.wait_until_initialized("loose")
    node = beside.nodes("loose")[0]["metadata"]["name"]
    beside.wait_for_event(node, "DeprovisioningBlocked", "gang default/loose")
    claims = karpenter.claims("loose")

    beside.patch("podgroup", "loose", {"spec": {"minMember": 1}})
    allowed = node_pool("loose", types=["c6a.2xlarge", "c6a.large"])["spec"]["template"]
    beside.patch("nodepool", "loose", {"spec": {"template": allowed}})

    assert beside.wait_for_phase(claims, "Succeeded")["spec"]["method"] == "consolidation"
