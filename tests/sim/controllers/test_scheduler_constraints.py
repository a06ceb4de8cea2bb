"""The simulated scheduler filters on required constraints and scores on preferred ones."""

from typing import Any

import pytest

from tests.support.conformance import decoding, objects
from tests.support.sim.cluster import Cluster, workload
from tests.support.virtual_time import in_virtual_time
from unmoor.engine.kube_scheduler import schedule_one
from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.score import ScorePlugin
from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import NODES, PODS, PVCS, REPLICA_SETS, STORAGE_CLASSES, VOLUMES
from unmoor.model.names import HOSTNAME, ZONE
from unmoor.runtime.ports import ApiError
from unmoor.sim.controllers.deployment import ReplicaSetController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.controllers.volume_provisioner import VolumeProvisioner
from unmoor.steps.effects import Publish

WEB = {"matchLabels": {"app": "web"}}
DATA = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
CLAIM_TEMPLATE = {"spec": {"storageClassName": "disk", "accessModes": ["ReadWriteOnce"]}}
SCRATCH = [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": CLAIM_TEMPLATE}}]


async def add_nodes(cluster: Cluster, **zones: str) -> None:
    for name, zone in zones.items():
        await cluster.add_node(name, **{HOSTNAME: name, ZONE: zone})


def placements(cluster: Cluster, app: str = "") -> str:
    return " ".join(sorted(pod.node_name or "-" for pod in cluster.pods(app)))


def scheduled_condition(cluster: Cluster, name: str) -> JSON:
    conditions = cluster.status(PODS, name).get("conditions", [])
    condition: JSON = next((entry for entry in conditions if entry["type"] == "PodScheduled"), {})
    return condition


def spread(key: str, when: str = "DoNotSchedule", **overrides: Any) -> JSON:
    constraint = {"topologyKey": key, "whenUnsatisfiable": when, "labelSelector": WEB, "maxSkew": 1}
    return {"topologySpreadConstraints": [{**constraint, **overrides}]}


def affinity_term(key: str, app: str, weight: int = 0) -> JSON:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    if weight:
        preferred = [{"weight": weight, "podAffinityTerm": term}]
        return {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
    return {"requiredDuringSchedulingIgnoredDuringExecution": [term]}


@in_virtual_time
async def test_required_spread_blocks_pods_until_another_domain_opens() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z2")
        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
        for number in range(3):
            await cluster.add_pod(f"web-{number}", **web(spread(ZONE)))
        await cluster.wait(2)
        assert placements(cluster) == "- - a"
        assert scheduled_condition(cluster, "web-1")["message"] == (
            "0/2 nodes are available: 1 node(s) didn't match pod topology spread constraints, "
            "1 node(s) were unschedulable."
        )

        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": None}})
        await cluster.wait(3)
        assert placements(cluster) == "a a b"


@in_virtual_time
async def test_pod_affinity_waits_for_a_matching_pod() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z1")
        await cluster.add_pod("web", affinity={"podAffinity": affinity_term(HOSTNAME, "db")})
        await cluster.wait(2)
        assert scheduled_condition(cluster, "web")["message"] == (
            "0/2 nodes are available: 2 node(s) didn't match pod affinity rules."
        )

        await cluster.add_pod("db", node="b")
        await cluster.wait(2)
        assert cluster.pod("web").node_name == "b"  # type: ignore[union-attr]


@in_virtual_time
async def test_anti_affinity_of_existing_pod_is_enforced() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z1", c="z2")
        await cluster.add_pod("lonely", affinity={"podAntiAffinity": affinity_term(ZONE, "web")})
        await cluster.wait(1)
        for number in range(3):
            await cluster.add_pod(f"web-{number}", **web({}))
        await cluster.wait(1)

        assert placements(cluster, "lonely") == "a"
        assert placements(cluster, "web") == "c c c"


@in_virtual_time
async def test_pods_of_one_owner_are_spread_even_where_one_node_is_emptier() -> None:
    cluster = Cluster()
    controllers = (SimScheduler(cluster.ctx), ReplicaSetController(cluster.ctx))
    async with cluster.run_controllers(*controllers):
        for name, cpu in (("a", "64"), ("b", "4"), ("c", "4")):
            await cluster.add_node(name, cpu=cpu, **{HOSTNAME: name, ZONE: name})
        await cluster.create(REPLICA_SETS, "web", workload("web", 6, cpu="500m"))
        await cluster.wait(5)

        assert placements(cluster) == "a a b b c c"


def test_missing_zone_counts_as_a_domain_for_default_spreading() -> None:
    """Each pod's weight depends on the number of zones; measured on kube-scheduler 1.36."""
    web = {"app": "web"}
    owner = {"kind": "ReplicaSet", "name": "web", "uid": "u", "controller": True}

    def web_pod(name: str, on: str = "") -> JSON:
        body = objects.pod(name, on=on, labels=web)
        return {**body, "metadata": {**body["metadata"], "ownerReferences": [owner]}}

    spec = {"selector": objects.selecting(**web)}
    replica_set = {"kind": "ReplicaSet", "metadata": {"name": "web"}, "spec": spec}
    nodes = [objects.node("a", zone="z1"), objects.node("b", zone="z2"), objects.node("c")]
    existing = [web_pod(f"old-{at}", on) for at, on in enumerate("aaab")]
    view = decoding.build_view([*nodes, *existing, replica_set])
    cache = Cache(view)
    cache.refresh(())

    pod_info = build_required_pod_info(decoding.read_pod(web_pod("new")), view)
    scores = schedule_one.score_nodes(pod_info, list(cache.nodes.values()), cache)

    assert scores[ScorePlugin.SPREAD].tolist() == [12, 56, 100]


@in_virtual_time
async def test_preferences_affect_scoring_but_not_filtering() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z2", c="z3")
        soft = [{"key": "slow", "effect": "PreferNoSchedule"}]
        await cluster.patch(NODES.ref("a"), {"spec": {"taints": soft}})
        await cluster.add_pod("db", node="c", cpu="1")
        prefers = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["z2"]}]}
        preferred = [{"weight": 5, "preference": prefers}]
        node = {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
        await cluster.wait(1)
        for name, spec in (
            ("untainted", {}),
            ("by-node", {"affinity": {"nodeAffinity": node}}),
            ("by-pod", {"affinity": {"podAffinity": affinity_term(ZONE, "db", weight=9)}}),
            ("alone", {"nodeSelector": {ZONE: "z1"}}),
            ("soft", spread(ZONE, "ScheduleAnyway", labelSelector={"matchLabels": {}})),
        ):
            await cluster.add_pod(name, **spec)
        await cluster.wait(1)

        node_by_pod = {pod.name: pod.node_name for pod in cluster.pods() if pod.name != "db"}
        assert node_by_pod == {
            "untainted": "b",
            "by-node": "b",
            "by-pod": "c",
            "alone": "a",
            "soft": "b",
        }


@in_virtual_time
async def test_a_gated_pod_is_left_alone_until_its_gates_are_gone() -> None:
    cluster = Cluster()
    events: list[Publish] = []
    cluster.ctx.record_event = events.append
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await cluster.add_pod("web", schedulingGates=[{"name": "quota"}])
        await cluster.wait(2)
        assert (
            scheduled_condition(cluster, "web")["status"],
            scheduled_condition(cluster, "web")["reason"],
        ) == (
            "False",
            "SchedulingGated",
        )
        assert (placements(cluster), events) == ("-", [])

        ref = PODS.ref("web", "default")
        with pytest.raises(ApiError, match="new scheduling gate 'late'"):
            await cluster.patch(ref, {"spec": {"schedulingGates": [{"name": "late"}]}})
        await cluster.patch(ref, {"spec": {"schedulingGates": None}})
        await cluster.wait(1)
        assert placements(cluster) == "a"


@in_virtual_time
async def test_host_port_is_exclusive_per_node() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z1")
        ports = [{"containerPort": 80, "hostPort": 80}]
        for number in range(3):
            await cluster.add_pod(
                f"p{number}", containers=[{"name": "m", "image": "none", "ports": ports}]
            )
        await cluster.wait(1)

        assert placements(cluster) == "- a b"
        assert scheduled_condition(cluster, "p2")["message"] == (
            "0/2 nodes are available: 2 node(s) didn't have free ports for the requested pod ports."
        )


def volume_topology(cluster: Cluster, claim: JSON) -> JSON:
    """Return the node affinity expression of a claim's volume."""
    volume = cluster.find(VOLUMES.ref(claim["spec"]["volumeName"])) or {}
    (term,) = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
    (expression,) = term["matchExpressions"]
    return dict(expression)


@in_virtual_time
async def test_volume_is_pinned_to_the_host_without_zones() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await cluster.add_node("a", **{HOSTNAME: "host-a"})
        await add_claim(cluster, "data", binding="WaitForFirstConsumer")
        await cluster.add_pod("db", volumes=DATA)
        await cluster.wait(3)

        claim = cluster.find(PVCS.ref("data", "default")) or {}
        assert volume_topology(cluster, claim) == {
            "key": HOSTNAME,
            "operator": "In",
            "values": ["host-a"],
        }


@in_virtual_time
async def test_wait_for_first_consumer_volume_is_provisioned_in_the_pods_zone() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, a="z1", b="z2")
        await cluster.add_pod("weight", node="a", cpu="3")
        await add_claim(cluster, "data", binding="WaitForFirstConsumer")
        await cluster.add_pod("db", volumes=DATA)
        await cluster.wait(3)
        assert placements(cluster, "db") == "b"
        claim = cluster.find(PVCS.ref("data", "default")) or {}
        volume = cluster.find(VOLUMES.ref(claim["spec"]["volumeName"])) or {}
        capacity = volume["spec"]["capacity"]
        assert claim["status"] == {
            "phase": "Bound",
            "accessModes": ["ReadWriteOnce"],
            "capacity": capacity,
        }
        assert volume["status"]["phase"] == "Bound"
        assert volume_topology(cluster, claim) == {"key": ZONE, "operator": "In", "values": ["z2"]}

        # From now on the volume restricts its pods to that zone.
        await cluster.patch(NODES.ref("b"), {"spec": {"unschedulable": True}})
        await cluster.add_pod("second", volumes=DATA)
        await cluster.wait(2)
        assert scheduled_condition(cluster, "second")["message"] == (
            "0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity, "
            "1 node(s) were unschedulable."
        )


@in_virtual_time
async def test_capacity_is_reserved_while_a_volume_is_provisioned() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await add_claim(cluster, "data", binding="WaitForFirstConsumer")
        await cluster.add_pod("db", cpu="3", volumes=DATA)
        await cluster.wait(1)
        await cluster.add_pod("web", cpu="2")
        await cluster.wait(2)

        assert [placements(cluster, "db"), placements(cluster, "web")] == ["-", "-"]
        await cluster.delete(PODS.ref("db", "default"))
        await cluster.wait(2)
        assert placements(cluster, "web") == "a"


@in_virtual_time
async def test_ephemeral_volume_gets_a_claim_and_a_volume() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await add_class(cluster, "Immediate")
        await cluster.add_pod("db", volumes=SCRATCH)
        await cluster.wait(5)

        assert placements(cluster) == "a"
        claim = cluster.find(PVCS.ref("db-scratch", "default")) or {}
        assert claim["metadata"]["ownerReferences"][0]["name"] == "db"


@in_virtual_time
async def test_ephemeral_volume_waits_for_a_stale_claim_to_be_deleted() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await add_claim(cluster, "db-scratch", binding="Immediate")
        await cluster.add_pod("db", volumes=SCRATCH)
        await cluster.wait(5)
        assert placements(cluster) == "-"
        assert (
            "its metadata.ownerReferences has no controller"
            in scheduled_condition(cluster, "db")["message"]
        )

        await cluster.delete(PVCS.ref("db-scratch", "default"))
        await cluster.wait(5)
        assert placements(cluster) == "a"


@in_virtual_time
async def test_claim_gets_a_new_selected_node_when_its_node_is_deleted() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await add_claim(cluster, "data", binding="WaitForFirstConsumer")
        await cluster.add_pod("db", volumes=DATA)
        await cluster.wait(2)
        assert placements(cluster) == "-"
        await cluster.delete(NODES.ref("a"))
        await cluster.wait(2)
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, b="z2")
        await cluster.wait(5)

        assert placements(cluster) == "b"


@in_virtual_time
async def test_missing_claim_is_reported_on_the_pod() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await cluster.add_pod("db", volumes=DATA)
        await cluster.wait(2)
        assert scheduled_condition(cluster, "db")["message"] == (
            '0/1 nodes are available: persistentvolumeclaim "data": claim not found.'
        )

        await add_claim(cluster, "data", binding="Immediate")
        await cluster.wait(3)
        assert placements(cluster) == "a"


@in_virtual_time
async def test_a_claim_that_names_its_volume_is_bound_once_there_is_one() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(SimScheduler(cluster.ctx), VolumeProvisioner(cluster.ctx)):
        await add_nodes(cluster, a="z1")
        await cluster.create(PVCS, "data", {"storageClassName": "", "volumeName": "disk-1"})
        await cluster.add_pod("db", volumes=DATA)
        await cluster.wait(2)
        assert "not yet bound to volume disk-1" in scheduled_condition(cluster, "db")["message"]

        disk = {"csi": {"driver": "d", "volumeHandle": "h"}, "capacity": {"storage": "9Gi"}}
        await cluster.create(VOLUMES, "disk-1", disk)
        await cluster.wait(3)
        assert placements(cluster) == "a"
        claim = cluster.find(PVCS.ref("data", "default")) or {}
        assert claim["status"] == {"phase": "Bound", "capacity": {"storage": "9Gi"}}
        volume = cluster.find(VOLUMES.ref("disk-1")) or {}
        assert volume["status"]["phase"] == "Bound"
        assert volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"]


@in_virtual_time
async def test_unclaimed_volume_is_available() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(VolumeProvisioner(cluster.ctx)):
        await cluster.create(VOLUMES, "disk-1", {"csi": {"driver": "d", "volumeHandle": "h"}})
        await cluster.wait(2)

        volume = cluster.find(VOLUMES.ref("disk-1")) or {}
        assert volume["status"]["phase"] == "Available"


def web(spec: JSON) -> JSON:
    """Return pod options for the app that the constraints select."""
    return {"app": "web", **spec}


async def add_class(cluster: Cluster, binding: str) -> None:
    await cluster.api.create(
        STORAGE_CLASSES.ref("disk"),
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "disk"},
            "provisioner": "disks.example.com",
            "volumeBindingMode": binding,
        },
    )


async def add_claim(cluster: Cluster, name: str, binding: str) -> None:
    await add_class(cluster, binding)
    requests = {"requests": {"storage": "2Gi"}}
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "resources": requests}
    await cluster.create(PVCS, name, spec)
