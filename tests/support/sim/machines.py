"""Sets up the Provisioner "red" and its Machines in a cluster on v1alpha5."""

from tests.support.scenarios import objects
from tests.support.sim.simulated_cluster import SimulatedCluster
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref

POOL = "default"
"""The namespace of the pods, and the value of the label by which they select their nodes."""


def list_running(cluster: SimulatedCluster, *apps: str) -> list[JSON]:
    """Return the running, non-terminating pods."""
    running = (pod for pod in cluster.pods(*apps) if pod.status.phase == "Running")
    return [cluster.server.get(kinds.object_ref(pod)) for pod in running]


def apply_node_claims(cluster: SimulatedCluster, *node_claims: tuple[Ref, JSON]) -> None:
    """Create these Machines. A zero CPU limit keeps provisioning from adding others."""
    cluster.create(objects.provisioner("red", limits={"resources": {"cpu": "0"}}), *node_claims)


async def create_nodes(
    cluster: SimulatedCluster, *node_claims: tuple[Ref, JSON], **settings: str
) -> None:
    """Create these Machines and wait until their nodes are initialized."""

    def count_initialized() -> int:
        nodes = cluster.get_all(kinds.NODES)
        return sum(names.INITIALIZED in node["metadata"].get("labels", ()) for node in nodes)

    cluster.configure(**settings)
    apply_node_claims(cluster, *node_claims)
    await cluster.until(lambda: count_initialized() == len(node_claims))


def machine(name: str) -> tuple[Ref, JSON]:
    """Build a Machine of the test Provisioner."""
    return objects.machine(name, node_pool="red", pool=POOL)


async def create_node_with_pod(cluster: SimulatedCluster, *types: str) -> None:
    """Create a node of the first type with one pod; its Provisioner allows all the types."""
    allowed = {
        names.INSTANCE_TYPE: list(types),
        names.CAPACITY_TYPE: ["on-demand"],
        names.ZONE: ["us-east-1a"],
    }
    terms = [{"key": key, "operator": "In", "values": values} for key, values in allowed.items()]
    cluster.create(
        objects.provisioner("red", requirements=terms, labels={objects.POOL_LABEL: POOL}),
        objects.machine("m1", node_pool="red", pool=POOL, types=types[:1]),
        objects.deployment("web", namespace=POOL, replicas=1),
    )
    await cluster.until(lambda: len(list_running(cluster)) == 1)
