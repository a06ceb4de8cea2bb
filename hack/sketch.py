"""Expand a sketch of a cluster, one line for each node and workload, into a dump of API objects.

The sample cluster and the clusters of the quiz are sketches. Nothing is random here: the sketch
says where each pod runs. Sizes and prices of nodes are the catalogue's.
"""

import hashlib
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, Literal

import msgspec

from unmoor.app.survey import v1
from unmoor.app.survey.inventory import READ
from unmoor.cloud import catalogue
from unmoor.model import kinds, names, resources, settings
from unmoor.model.base import JSON
from unmoor.model.kinds import Resource
from unmoor.model.moment import rfc3339
from unmoor.model.snapshot import Identity
from unmoor.policy import made_from
from unmoor.runtime.store import Store
from unmoor.sim.clusters import bodies
from unmoor.sim.clusters.nodes import DRIVER, KUBELET_VERSION, POOL, VOLUMES_USUAL

TAKEN_AT = datetime(2026, 3, 10, 14, 0, tzinfo=UTC)
"""A Tuesday."""
CLUSTER = "shop-prod"
REGION = "us-east-1"
IMAGE = "ami-0a1b2c3d4e5f60718"
TYPES = {one.name: one for one in catalogue.ec2_types()}
NAME_LETTERS = "bcdfghjklmnpqrstvwxz2456789"
NODE_CLASS = {"group": names.AWS_GROUP, "kind": "EC2NodeClass", "name": "default"}
DISK: JSON = {"accessModes": ["ReadWriteOnce"], "storageClassName": "gp3"}
CLAIM: JSON = DISK | {"resources": {"requests": {"storage": "100Gi"}}}


class Part(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """A part of a sketch."""


class Pool(Part, frozen=True):
    """A Provisioner or NodePool that launches ``types``; ``spec`` is added to its own."""

    types: tuple[str, ...] = ()
    capacity_type: str = names.ON_DEMAND
    taints: tuple[JSON, ...] = ()
    spec: JSON = {}
    annotations: dict[str, str] = {}


class Node(Part, frozen=True):
    """A ready node that is ``days`` old; ``zone`` is the letter."""

    pool: str
    type: str
    zone: str = "a"
    days: float = 5
    empty_minutes: int | None = None
    annotations: dict[str, str] = {}


class Workload(Part, frozen=True):
    """One ready pod on each of ``nodes``; cpu in millicores, memory in MiB.

    A DaemonSet runs everywhere, and each pod of a StatefulSet has a volume in its zone. ``pool``
    ties the pods to one; ``pdb`` is the spec of their budget; ``spec`` is added to theirs.
    """

    cpu: int
    memory: int = 512
    nodes: tuple[str, ...] = ()
    kind: Literal["Deployment", "StatefulSet", "DaemonSet", "Job", "Pod"] = "Deployment"
    pool: str = ""
    pdb: dict[str, int] = {}
    annotations: dict[str, str] = {}
    spec: JSON = {}


class Sketch(Part, frozen=True):
    """A cluster; workloads are named ``namespace/name``."""

    controller: Literal["unmoor", "karpenter", "node-groups"]
    pools: dict[str, Pool]
    nodes: dict[str, Node]
    workloads: dict[str, Workload]


def dump(sketch: Sketch, more: Iterable[JSON] = ()) -> bytes:
    """The cluster and ``more`` objects, in the format of ``unmoor dump``."""
    namespaces = sorted({key.partition("/")[0] for key in sketch.workloads})
    items = [made(kinds.NAMESPACES, name) for name in namespaces]
    storage = {"provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"}
    items += [made(kinds.STORAGE_CLASSES, "gp3") | storage, *_fleet(sketch), *more]
    for key, workload in sketch.workloads.items():
        items += _workload(sketch, key, workload)
    header = {"takenAt": ago(), "listed": sorted(READ)}
    head = msgspec.json.encode({"apiVersion": "v1", "kind": "List", "unmoor": header})
    return b'%s,"items":[\n%s\n]}\n' % (head[:-1], b",\n".join(map(msgspec.json.encode, items)))


def ago(**span: float) -> str:
    return rfc3339((TAKEN_AT - timedelta(**span)).replace(microsecond=0))


def suffix(seed: str, length: int, letters: str = NAME_LETTERS) -> str:
    """Letters that look generated, and follow from the seed."""
    digest = hashlib.sha256(seed.encode()).digest()
    return "".join(letters[byte % len(letters)] for byte in digest[:length])


def made(resource: Resource[Any], key: str, spec: JSON | None = None, **meta: Any) -> JSON:
    namespace, _, name = key.rpartition("/")
    _, body = bodies.made(resource, name, spec, namespace)
    body["metadata"] |= {field: value for field, value in meta.items() if value}
    return body


def _id(prefix: str, seed: str) -> str:
    return f"{prefix}-0{suffix(seed, 16, '0123456789abcdef')}"


def _true(since: str, *conditions: str) -> list[JSON]:
    return [{"type": one, "status": "True", "lastTransitionTime": since} for one in conditions]


# Nodes, and what launched them.


def _fleet(sketch: Sketch) -> Iterator[JSON]:
    nodes = {name: _node(sketch, name) for name in sketch.nodes}
    if sketch.controller != "node-groups":
        is_v1 = sketch.controller == "karpenter"
        yield (template := _template(is_v1=is_v1))
        for name, pool in sketch.pools.items():
            owner, stamps = _node_pool(name, pool) if is_v1 else _provisioner(name, pool, template)
            yield owner
            for key, node in sketch.nodes.items():
                if node.pool == name:
                    yield _claim(node, nodes[key], owner, stamps)
    for name, body in nodes.items():
        driver = {"name": DRIVER, "nodeID": _id("i", name), "allocatable": {"count": VOLUMES_USUAL}}
        yield from (body, made(kinds.CSI_NODES, name, {"drivers": [driver]}))


def _template(*, is_v1: bool) -> JSON:
    tags = {"karpenter.sh/discovery": CLUSTER}
    selectors = ("subnetSelector", "securityGroupSelector")
    spec: JSON = {"amiFamily": "AL2023"}
    if is_v1:
        spec |= {f"{one}Terms": [{"tags": tags}] for one in selectors}
        spec |= {"amiSelectorTerms": [{"id": IMAGE}], "role": f"{CLUSTER}-node"}
    else:
        spec |= dict.fromkeys(selectors, tags) | {"amiSelector": {"aws-ids": IMAGE}}
    amd64 = bodies.expression(names.ARCH, "In", "amd64")
    status = {
        "amis": [{"id": IMAGE, "name": "shop-node-2026-02", "requirements": [amd64]}],
        "subnets": [{"id": _id("subnet", zone), "zone": REGION + zone} for zone in "abc"],
        "securityGroups": [{"id": _id("sg", CLUSTER), "name": f"{CLUSTER}-node"}],
    }
    resource = v1.NODE_CLASSES if is_v1 else kinds.NODE_TEMPLATES
    return made(resource, "default", spec) | {"status": status}


def _launches(pool: Pool) -> JSON:
    requirements = [
        bodies.expression(names.INSTANCE_TYPE, "In", *pool.types),
        bodies.expression(names.CAPACITY_TYPE, "In", pool.capacity_type),
    ]
    return {"requirements": requirements, "taints": pool.taints}


def _node_pool(name: str, pool: Pool) -> tuple[JSON, dict[str, str]]:
    """The object, and the annotations of what it launches."""
    spec = _launches(pool) | {"nodeClassRef": NODE_CLASS, "expireAfter": "720h"}
    template = {"metadata": {"labels": {POOL: name}}, "spec": spec}
    return made(v1.NODE_POOLS, name, {"template": template} | pool.spec), {}


def _provisioner(name: str, pool: Pool, template: JSON) -> tuple[JSON, dict[str, str]]:
    """The object, and the annotations of what it launches."""
    spec = _launches(pool) | {"labels": {POOL: name}, "providerRef": {"name": "default"}}
    body = made(kinds.PROVISIONERS, name, spec | pool.spec)
    store = Store(settings.DEFAULTS, Identity(CLUSTER, "aws"))
    store.put(kinds.NODE_TEMPLATES, msgspec.convert(template, kinds.NODE_TEMPLATES.type))
    stamps = made_from.stamps(store, msgspec.convert(body, kinds.PROVISIONERS.type))
    hashed = {names.PROVISIONER_HASH: stamps[names.PROVISIONER_HASH]}
    body["metadata"]["annotations"] = pool.annotations | hashed
    return body, stamps | {names.MANAGED_BY: CLUSTER, names.LAUNCH_ATTEMPT: "1"}


def _node(sketch: Sketch, name: str) -> JSON:
    node = sketch.nodes[name]
    pool, sold, zone = sketch.pools[node.pool], TYPES[node.type], REGION + node.zone
    labels = sold.labels | {names.ZONE: zone, names.HOSTNAME: name, POOL: node.pool}
    if sketch.controller == "node-groups":
        labels = {key: value for key, value in labels.items() if "karpenter" not in key}
        labels["eks.amazonaws.com/nodegroup"] = node.pool
    else:
        owner = names.NODE_POOL if sketch.controller == "karpenter" else names.PROVISIONER_NAME
        labels |= {owner: node.pool, names.CAPACITY_TYPE: pool.capacity_type}
        labels |= {names.REGISTERED: names.TRUE, names.INITIALIZED: names.TRUE}
    born = ago(days=node.days)
    spec = {"providerID": f"aws:///{zone}/{_id('i', name)}", "taints": pool.taints}
    status = {
        "capacity": resources.render(sold.capacity),
        "allocatable": resources.render(sold.allocatable),
        "conditions": [one | {"lastHeartbeatTime": ago()} for one in _true(born, "Ready")],
        "nodeInfo": {"architecture": sold.arch, "kubeletVersion": KUBELET_VERSION},
    }
    meta = {"labels": labels, "annotations": node.annotations, "creationTimestamp": born}
    return made(kinds.NODES, name, spec, **meta) | {"status": status}


def _claim(node: Node, body: JSON, pool: JSON, annotations: dict[str, str]) -> JSON:
    """The Machine or NodeClaim of the node ``body``, which it becomes the owner of."""
    meta, born = body["metadata"], ago(days=node.days)
    status = {key: body["status"][key] for key in ("capacity", "allocatable")}
    status |= {"nodeName": meta["name"], "providerID": body["spec"]["providerID"]}
    is_v1 = pool["kind"] == v1.NODE_POOLS.kind
    stages = ("Machine" * (not is_v1) + one for one in ("Launched", "Registered", "Initialized"))
    status["conditions"] = _true(born, *stages, "Ready")
    emptied = None if node.empty_minutes is None else ago(minutes=node.empty_minutes)
    if is_v1:
        spec = pool["spec"]["template"]["spec"]
        status |= {"imageID": IMAGE, "lastPodEventTime": emptied or born}
    else:
        spec = {key: pool["spec"][key] for key in ("requirements", "taints")}
        spec["machineTemplateRef"] = pool["spec"]["providerRef"]
        status["conditions"] += _true(emptied, "MachineEmpty") if emptied else []
    of_nodes = {names.HOSTNAME, names.REGISTERED, names.INITIALIZED}
    claim = made(
        v1.NODE_CLAIMS if is_v1 else kinds.MACHINES,
        machine_name(node.pool, meta["name"]),
        spec,
        creationTimestamp=born,
        labels={key: value for key, value in meta["labels"].items() if key not in of_nodes},
        annotations=annotations,
        finalizers=[names.TERMINATION_FINALIZER],
        ownerReferences=[bodies.owner(pool, is_controller=False)],
    )
    meta["ownerReferences"] = [bodies.owner(claim, is_controller=False)]
    meta["finalizers"] = [names.TERMINATION_FINALIZER]
    return claim | {"status": status}


def machine_name(pool: str, node: str) -> str:
    return f"{pool}-{suffix(node, 5)}"


# Pods, their owners, budgets and volumes.


def _workload(sketch: Sketch, key: str, workload: Workload) -> Iterator[JSON]:
    namespace, _, app = key.partition("/")
    nodes = tuple(sketch.nodes) if workload.kind == "DaemonSet" else workload.nodes
    template = _pod_template(sketch, key, workload)
    owners = _owners(key, workload.kind, template, len(nodes))
    yield from owners
    meta = template["metadata"] | {"ownerReferences": list(map(bodies.owner, owners[-1:]))}
    for number, node in enumerate(nodes):
        name, spec = app, template["spec"]
        if workload.kind == "StatefulSet":
            name = f"{app}-{number}"
            mount = {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{name}"}}
            spec = spec | {"volumes": [mount]}
            yield from _volume(namespace, f"data-{name}", REGION + sketch.nodes[node].zone)
        elif owners:
            name = f"{owners[-1]['metadata']['name']}-{suffix(f'{key}{number}', 5)}"
        text = msgspec.json.encode(bodies.pod(name, namespace, spec, node=node, **meta)[1]).decode()
        started = ago(days=sketch.nodes[node].days, minutes=-2)
        yield msgspec.json.decode(
            text.replace(bodies.BORN, started).replace(bodies.STARTED, started)
        )
    if workload.pdb:
        yield budget(key, workload.pdb, len(nodes))


def _pod_template(sketch: Sketch, key: str, workload: Workload) -> JSON:
    app, image = key.partition("/")[2], f"registry.example/{key}:1"
    main = bodies.container(app, cpu_milli=workload.cpu, memory_mib=workload.memory, image=image)
    spec: JSON = {"containers": [main]}
    if workload.pool:
        spec["nodeSelector"] = {POOL: workload.pool}
        spec["tolerations"] = sketch.pools[workload.pool].taints
    if workload.kind == "DaemonSet":
        spec["tolerations"] = [{"operator": "Exists"}]
    if workload.kind == "Job":
        spec["restartPolicy"] = "Never"
    meta = {"labels": {"app": app}, "annotations": workload.annotations}
    return {"metadata": meta, "spec": spec | workload.spec}


def _owners(key: str, kind: str, template: JSON, count: int) -> list[JSON]:
    """The objects above the pods; the last one is their controller."""
    labels = template["metadata"]["labels"]
    spec: JSON = {"selector": bodies.selector(labels), "template": template}
    if kind == "Pod":
        return []
    if kind == "DaemonSet":
        return [made(kinds.DAEMON_SETS, key, spec)]
    if kind == "Job":
        spec |= {"parallelism": count, "completions": count, "manualSelector": True}
        return [made(kinds.JOBS, key, spec) | {"status": {"active": count, "ready": count}}]
    spec["replicas"] = count
    ready = {"status": dict.fromkeys(("replicas", "readyReplicas", "availableReplicas"), count)}
    if kind == "StatefulSet":
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": CLAIM}]
        return [made(kinds.STATEFUL_SETS, key, spec) | ready]
    deployment = made(kinds.DEPLOYMENTS, key, spec) | ready
    meta = {"labels": labels, "ownerReferences": [bodies.owner(deployment)]}
    return [deployment, made(kinds.REPLICA_SETS, f"{key}-{suffix(key, 9)}", spec, **meta) | ready]


def budget(key: str, spec: dict[str, int], pods: int) -> JSON:
    """A PodDisruptionBudget over the workload of the same name, with so many ready pods."""
    desired = spec["minAvailable"] if "minAvailable" in spec else pods - spec["maxUnavailable"]
    status = {
        "observedGeneration": 1,
        "expectedPods": pods,
        "currentHealthy": pods,
        "desiredHealthy": desired,
        "disruptionsAllowed": max(0, pods - desired),
    }
    selector = bodies.selector({"app": key.partition("/")[2]})
    return made(kinds.BUDGETS, key, {"selector": selector, **spec}, generation=1) | {
        "status": status
    }


def _volume(namespace: str, claim: str, zone: str) -> Iterator[JSON]:
    uid = bodies.uid_of(kinds.CLAIMS, claim, namespace)
    term = {"matchExpressions": [bodies.expression(names.ZONE, "In", zone)]}
    volume = DISK | {
        "capacity": CLAIM["resources"]["requests"],
        "claimRef": {"namespace": namespace, "name": claim, "uid": uid},
        "csi": {"driver": DRIVER, "volumeHandle": _id("vol", uid)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }
    bound, done = {"status": {"phase": "Bound"}}, {names.BIND_COMPLETED: "yes"}
    yield made(kinds.VOLUMES, f"pvc-{uid}", volume) | bound
    spec = CLAIM | {"volumeName": f"pvc-{uid}"}
    yield made(kinds.CLAIMS, f"{namespace}/{claim}", spec, annotations=done) | bound
