"""A cluster in which a node can go only after a small pod has made room on another node."""

from tests.support.app.kubectl_dumps import obj, pod
from tests.support.app.v1_dumps import ON_DEMAND, SIZES, member, node_pool, requirement
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.sim.apiserver.json_patch import merge

LOCATION = {names.REGION: "us-east-1", names.ZONE: "us-east-1a"}
PDB = {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}


def replica_set(name, cpu, *node_names):
    labels = {"labels": {"app": name}}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "controller": True}
    meta = labels | {"ownerReferences": [owner | {"uid": f"ReplicaSet-{name}"}]}
    pods = [pod(f"{name}-{n}", node, cpu=cpu) for n, node in enumerate(node_names)]
    spec = {
        "replicas": len(pods),
        "selector": {"matchLabels": labels["labels"]},
        "template": {"metadata": labels, "spec": {"containers": pods[0]["spec"]["containers"]}},
    }
    return [obj("ReplicaSet", name, spec=spec), *(merge(p, {"metadata": meta}) for p in pods)]


def build_cluster(*, needs_replacement=False):
    """api-0 of node a fits on b once web-0 has moved from there to c. Node d is full.

    With ``needs_replacement``, c is too full as well, so web-0 moves to a small new node.
    """
    small, claim = member("a", labels=LOCATION | {names.INSTANCE_TYPE: "m5.xlarge"})
    return [
        obj("ConfigMap", CONFIG_MAP_NAME, {"namespace": NAMESPACE}, data={}),
        node_pool(requirements=[ON_DEMAND, SIZES, requirement(names.ZONE, LOCATION[names.ZONE])]),
        obj("PodDisruptionBudget", "web", spec=PDB, status={"disruptionsAllowed": 1}),
        merge(small, {"status": {"capacity": {"cpu": "4"}, "allocatable": {"cpu": "4"}}}),
        claim,
        *(item for name in "bcd" for item in member(name, labels=LOCATION)),
        *replica_set("api", "3", "a", "d"),
        *replica_set("web", "1", "b", "d"),
        *replica_set("db", "4500m", "b"),
        *replica_set("search", "7500m" if needs_replacement else "6500m", "c"),
        *replica_set("queue", "4", "d"),
    ]
