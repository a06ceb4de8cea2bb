"""Profiles of generated clusters, and the cloud instances of their nodes."""

from datetime import datetime

import msgspec

from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud, cluster_labels
from unmoor.model import kinds, names
from unmoor.model.cluster import InstanceSpec
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import REALISTIC, ClusterFeature, ClusterProfile
from unmoor.sim.environment import Environment
from unmoor.sim.fixtures import settings_config_map
from unmoor.sim.manifests import seed

UTILIZATION = 0.6
BLOCKING_KINDS = frozenset(
    (
        ClusterFeature.PDB,
        ClusterFeature.DO_NOT_EVICT,
        ClusterFeature.BARE_POD,
        ClusterFeature.TAINT,
        ClusterFeature.TOLERATION,
        ClusterFeature.STARTUP_TAINT,
        ClusterFeature.EPHEMERAL_TAINT,
        ClusterFeature.CORDON,
        ClusterFeature.UNMANAGED,
        ClusterFeature.NO_NODE_CLAIM,
        ClusterFeature.IN_FLIGHT,
    )
)
"""Features that block consolidation entirely are irrelevant to the search."""


def build_mix(nodes: int, pods: int) -> ClusterProfile:
    """Return a mix with pod constraints and no blocked nodes. ``pods`` 0 fills the nodes."""
    shares = {kind: share for kind, share in REALISTIC.items() if kind not in BLOCKING_KINDS}
    return ClusterProfile(seed=1, nodes=nodes, pods=pods, shares=shares, utilisation=UTILIZATION)


def _get_node_claim_name(ref: Ref, body: JSON) -> str:
    """Return the name of a Node's Machine, or "" for other objects or if it has none."""
    owners = body["metadata"].get("ownerReferences", ())
    node_claims = (owner["name"] for owner in owners if owner["kind"] == kinds.MACHINES.kind)
    return next(node_claims, "") if ref.kind == kinds.NODES.kind else ""


def build_instance(node: JSON, cluster: str) -> tuple[Ref, JSON]:
    """Return the cloud Instance for a node."""
    meta = node["metadata"]
    labels = meta["labels"]
    node_claim = _get_node_claim_name(kinds.NODES.ref(meta["name"]), node)
    spec = InstanceSpec(
        cluster=cluster,
        token=node_claim,
        node_claim=node_claim,
        instance_type=labels[names.INSTANCE_TYPE],
        zone=labels[names.ZONE],
        capacity_type=labels[names.CAPACITY_TYPE],
    )
    body = {
        "metadata": {
            "name": meta["name"],
            "uid": f"instance-{meta['name']}",
            # The cloud lists instances by this label. The garbage collector reads any other singly.
            "labels": cluster_labels(cluster),
            "creationTimestamp": meta["creationTimestamp"],
        },
        "spec": msgspec.to_builtins(spec),
        "status": {"phase": "Running", "nodeName": meta["name"]},
    }
    body |= {"apiVersion": kinds.INSTANCES.api_version, "kind": kinds.INSTANCES.kind}
    return kinds.INSTANCES.ref(meta["name"]), body


async def build_environment(mix: ClusterProfile, epoch: datetime) -> Environment:
    """Return an environment with a generated cluster."""
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    offers = tuple(types.values())
    env = Environment(
        1,
        cloud=lambda api: SimulatedCloud(api, offers),
        types=types,
        features=LENIENT_ALL_KINDS,
        epoch=epoch,
    )
    objects = [*generator.generate(mix, offers)]
    objects += [
        build_instance(body, mix.cluster)
        for ref, body in objects
        if _get_node_claim_name(ref, body)
    ]
    data = {"aws.clusterName": mix.cluster}
    objects.append(settings_config_map(CONFIG_MAP_NAME, NAMESPACE, data))
    await seed.seed_cluster(env.server, objects, cluster=mix.cluster)
    return env
