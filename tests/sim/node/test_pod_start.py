"""Pods that start slowly, never start or are refused, and what the components write about them."""

from datetime import datetime

import pytest

from tests.support.sim.cluster import Cluster, in_virtual_time, workload
from tests.support.sim.kubelet import kubelets
from unmoor.model.kinds import DEPLOYMENTS, NAMESPACES, NODES, PODS, REPLICA_SETS
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
from unmoor.sim.controllers.deployment import DeploymentController, ReplicaSetController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import RUN_SECONDS
from unmoor.sim.node.pod_start import START_SECONDS, STUCK

WEB = DEPLOYMENTS.ref("web", "default")


def run_components(cluster):
    controllers = (SimScheduler, DeploymentController, ReplicaSetController)
    return cluster.run_controllers(kubelets(cluster), *(c(cluster.ctx) for c in controllers))


async def deploy(cluster):
    await cluster.add_node("a")
    await cluster.create(DEPLOYMENTS, "web", workload("web", 1))
    await cluster.until(lambda: cluster.running("web"))


async def annotate(cluster, ref, key, value):
    await cluster.patch(ref, {"metadata": {"annotations": {key: value}}})
    await cluster.wait(15)


def get_conditions(status):
    return {condition["type"]: condition for condition in status.get("conditions", ())}


@pytest.mark.parametrize("more", [{}, {RUN_SECONDS: "3600"}], ids=["server", "task"])
@in_virtual_time
async def test_a_slow_pod_runs_at_once_and_is_ready_after_its_start_time(more):
    cluster = Cluster()
    async with run_components(cluster):
        await cluster.add_node("a")
        await cluster.add_pod("web", "a", annotations={START_SECONDS: "480", **more})
        await cluster.wait(470)
        (before,) = cluster.status(PODS, "web")["containerStatuses"]
        assert (before["ready"], cluster.running("web")) == (False, [])

        await cluster.wait(20)

        status = cluster.status(PODS, "web")
        assert status["containerStatuses"] == [before | {"ready": True}]
        ready_at = datetime.fromisoformat(get_conditions(status)["Ready"]["lastTransitionTime"])
        assert (ready_at - datetime.fromisoformat(status["startTime"])).total_seconds() == 480


@pytest.mark.parametrize(
    ("reason", "phase", "state", "has_sandbox"),
    [
        (pod_start.IMAGE_PULL, "Pending", "waiting", "True"),
        (pod_start.BAD_CONFIG, "Pending", "waiting", "True"),
        (pod_start.NO_SANDBOX, "Pending", "waiting", "False"),
        (pod_start.CRASH_LOOP, "Running", "waiting", "True"),
        (pod_start.UNREADY, "Running", "running", "True"),
    ],
)
@in_virtual_time
async def test_only_the_new_pods_of_a_stuck_workload_fail_until_it_is_repaired(
    reason, phase, state, has_sandbox
):
    cluster = Cluster()
    async with run_components(cluster):
        await deploy(cluster)
        serving = cluster.running("web")
        await annotate(cluster, WEB, STUCK, reason)
        await cluster.patch(WEB, {"spec": {"replicas": 2}})
        await cluster.wait(600)

        assert cluster.running("web") == serving
        (new,) = (pod.name for pod in cluster.pods("web") if not pod.is_ready)
        status = cluster.status(PODS, new)
        assert status["phase"] == phase
        assert status["containerStatuses"][0]["state"][state].get("reason", reason) == reason
        assert get_conditions(status)["PodReadyToStartContainers"]["status"] == has_sandbox

        await annotate(cluster, WEB, STUCK, None)

        assert len(cluster.running("web")) == 2
        assert [*cluster.status(PODS, new)["containerStatuses"][0]["state"]] == ["running"]


@in_virtual_time
async def test_a_stuck_node_starts_no_pod_until_its_label_is_removed():
    cluster = Cluster()
    async with run_components(cluster):
        await cluster.add_node("a", **{STUCK: pod_start.NO_SANDBOX})
        await cluster.add_pod("web", "a")
        await cluster.wait(600)
        assert cluster.running("web") == []

        await cluster.patch(NODES.ref("a"), {"metadata": {"labels": {STUCK: None}}})
        await cluster.wait(1)

        assert cluster.running("web") == ["web"]


@pytest.mark.parametrize("scope", ["deployment", "namespace", "quota"])
@in_virtual_time
async def test_a_refusal_shows_on_the_owners_until_it_ends(scope):
    cluster = Cluster()
    async with run_components(cluster):
        await deploy(cluster)
        name = cluster.pods("web")[0].metadata.controller.name
        ref, key, value, text = {
            "deployment": (WEB, REFUSE_PODS, "no way", "forbidden: no way"),
            "namespace": (NAMESPACES.ref("default"), REFUSE_PODS, "no way", "forbidden: no way"),
            "quota": (REPLICA_SETS.ref(name, "default"), POD_QUOTA, "1", "exceeded quota"),
        }[scope]

        def list_failures():
            statuses = (cluster.status(REPLICA_SETS, name), cluster.status(DEPLOYMENTS, "web"))
            return [get_conditions(status).get("ReplicaFailure") for status in statuses]

        await annotate(cluster, ref, key, value)
        await cluster.patch(WEB, {"spec": {"replicas": 2}})
        await cluster.wait(60)
        assert len(cluster.pods("web")) == 1
        assert all(c["reason"] == "FailedCreate" and text in c["message"] for c in list_failures())

        await annotate(cluster, ref, key, None)

        assert (len(cluster.running("web")), list_failures()) == (2, [None, None])
