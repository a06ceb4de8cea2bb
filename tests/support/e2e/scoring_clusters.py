"""Small clusters with many preferences and few requirements, so that scores decide.

A generated cluster is decorated: nodes get optional labels and PreferNoSchedule taints, and pods
get owners and every kind of preference. Some pods are terminating or finished.
"""

import json
from collections.abc import Callable, Sequence
from random import Random
from typing import Final

import msgspec

from tests.support.conformance.objects import (
    HOSTNAME,
    PREFERRED,
    ZONE,
    as_terminal,
    as_terminating,
    expression,
    selecting,
    term,
)
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters.generator import generate
from unmoor.sim.clusters.profile import ClusterFeature, ClusterProfile, hard_profile
from unmoor.sim.clusters.workloads import APP, TEAM, TENANT, TIER

RACK: Final = "example.com/rack"
"""A label that only some nodes have."""
HASH: Final = "pod-template-hash"
KEYS: Final = (HOSTNAME, ZONE, RACK)
SOFT: Final = ("example.com/old", "example.com/slow")
SHARE: Final = 0.25
"""The share of objects that get each kind of constraint."""
KINDS: Final = (
    ClusterFeature.NODE_SELECTOR,
    ClusterFeature.NODE_AFFINITY,
    ClusterFeature.NODE_PREFERENCE,
    ClusterFeature.TOLERATION,
    ClusterFeature.ZONE_SPREAD,
    ClusterFeature.ZONE_SPREAD_PREFERENCE,
    ClusterFeature.HOST_SPREAD,
    ClusterFeature.SPREAD_LABEL_KEYS,
    ClusterFeature.SPREAD_POLICIES,
    ClusterFeature.AFFINITY,
    ClusterFeature.AFFINITY_OTHER,
    ClusterFeature.AFFINITY_PREFERENCE,
    ClusterFeature.ANTI_AFFINITY,
    ClusterFeature.ANTI_AFFINITY_PREFERENCE,
    ClusterFeature.TERM_NAMESPACE_SELECTOR,
    ClusterFeature.TERM_LABEL_KEYS,
    ClusterFeature.TERM_MISMATCH_KEYS,
    ClusterFeature.INIT_CONTAINER,
    ClusterFeature.SIDECAR,
    ClusterFeature.OVERHEAD,
    ClusterFeature.LIMITS_ONLY,
    ClusterFeature.EXTENDED_RESOURCE,
    ClusterFeature.POD_RESOURCES,
    ClusterFeature.BARE_POD,
    ClusterFeature.PINNED,
    ClusterFeature.TAINT,
    ClusterFeature.CORDON,
)
"""The constraint kinds that can affect scores. Volumes do not, and have no provisioner here."""
KINDS_PER_CLUSTER: Final = 9
type Objects = list[JSON]


def cluster(seed: int) -> tuple[Objects, Objects]:
    """Return the cluster with its bound pods, and the pending pods in order."""
    rng = Random(f"scores/{seed}")
    objects = [json.loads(json.dumps(body)) for _, body in generate(_mix(seed, rng), ec2_types())]
    for body in objects:
        if body["kind"] == "Node":
            _decorate_node(body, rng)
    owners = [body for body in objects if body["kind"] == "ReplicaSet"]
    objects += [_service(body) for body in owners if rng.random() < 0.3]
    for body in owners:
        if rng.random() < 0.3:
            _make_stateful(body, objects)
    pods = [body for body in objects if body["kind"] == "Pod"]
    for index, body in enumerate(objects):
        if body["kind"] == "Pod":
            _decorate_pod(body, rng)
            if body["spec"].get("nodeName"):
                objects[index] = rng.choices(
                    (body, as_terminating(body), as_terminal(body)), (8, 1, 1)
                )[0]
    incoming = [body for body in pods if not body["spec"].get("nodeName")]
    return [body for body in objects if body not in incoming], incoming


def _mix(seed: int, rng: Random) -> ClusterProfile:
    kinds = rng.sample(KINDS, KINDS_PER_CLUSTER)
    return msgspec.structs.replace(
        hard_profile(seed),
        nodes=rng.randint(3, 9),
        pods=rng.randint(15, 25),
        shares=dict.fromkeys(kinds, SHARE),
        allows_conflicts=False,
        utilisation=0.3,
        pending=0.5,
    )


def _decorate_node(node: JSON, rng: Random) -> None:
    labels = node["metadata"].setdefault("labels", {})
    if rng.random() < 0.7:
        labels[RACK] = rng.choice("12")
    if rng.random() < 0.1:
        del labels[ZONE]
    for key in SOFT:
        if rng.random() < 0.2:
            taint = {"key": key, "value": rng.choice("ab"), "effect": "PreferNoSchedule"}
            node["spec"].setdefault("taints", []).append(taint)


def _service(owner: JSON) -> JSON:
    """kube-scheduler also spreads by Service, but one over an owner's pods changes nothing."""
    name, namespace = (owner["metadata"][field] for field in ("name", "namespace"))
    selector = {APP: owner["spec"]["selector"]["matchLabels"][APP]}
    spec = {"selector": selector, "ports": [{"port": 80}]}
    metadata = {"name": f"s-{name}", "namespace": namespace}
    return {"kind": "Service", "metadata": metadata, "spec": spec}


def _make_stateful(owner: JSON, objects: Objects) -> None:
    """Convert a ReplicaSet, since generated StatefulSets have volumes."""
    owner["kind"], owner["spec"]["serviceName"] = "StatefulSet", "none"
    for body in objects:
        for reference in body["metadata"].get("ownerReferences", ()):
            if reference["uid"] == owner["metadata"]["uid"]:
                reference["kind"] = "StatefulSet"


def _decorate_pod(pod: JSON, rng: Random) -> None:
    for decorate in rng.sample(DECORATORS, rng.choice((0, 0, 1, 1, 2, 3))):
        decorate(pod, rng)


# Pod decorators


def _selector(pod: JSON, rng: Random) -> JSON:
    """Select the pod's app, tier or tenant, or all pods."""
    labels = pod["metadata"]["labels"]
    own = (APP, TIER, TENANT)
    chosen = rng.choice(own)
    if chosen not in labels:
        return rng.choice(({}, selecting(**{TIER: "web"})))
    return {"matchExpressions": [expression(chosen, "In", labels[chosen], "db")]}


def add_soft_spread(pod: JSON, rng: Random) -> None:
    """Add ScheduleAnyway constraints. The API server rejects a repeated key."""
    constraints = pod["spec"].setdefault("topologySpreadConstraints", [])
    soft = {
        constraint["topologyKey"]
        for constraint in constraints
        if constraint["whenUnsatisfiable"] == "ScheduleAnyway"
    }
    keys = [key for key in KEYS if key not in soft]
    for key in rng.sample(keys, min(len(keys), rng.randint(1, 3))):
        constraint: JSON = {
            "topologyKey": key,
            "maxSkew": rng.choice((1, 1, 2, 5)),
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": _selector(pod, rng),
        }
        if rng.random() < 0.3:
            constraint["nodeAffinityPolicy"] = rng.choice(("Honor", "Ignore"))
        if rng.random() < 0.3:
            constraint["nodeTaintsPolicy"] = rng.choice(("Honor", "Ignore"))
        if rng.random() < 0.2 and HASH in pod["metadata"]["labels"]:
            constraint["matchLabelKeys"] = [HASH]
        constraints.append(constraint)


def add_preferred_pod_affinity(pod: JSON, rng: Random) -> None:
    """Add a preferred affinity or anti-affinity term, in the pod's or other namespaces."""
    side = rng.choice(("podAffinity", "podAntiAffinity"))
    scope: JSON = rng.choice(
        (
            {},
            {},
            {"namespaceSelector": {}},
            {"namespaceSelector": selecting(**{TEAM: "north"}), "namespaces": ["team-01"]},
            {"namespaces": ["team-00", "team-01"]},
        )
    )
    if TENANT in pod["metadata"]["labels"] and rng.random() < 0.3:
        scope = {**scope, "mismatchLabelKeys": [TENANT]}
        selector: JSON = {"matchExpressions": [expression(TIER, "Exists")]}
    else:
        selector = _selector(pod, rng)
    affinity_term = term(rng.choice(KEYS), selector, **scope)
    section = pod["spec"].setdefault("affinity", {}).setdefault(side, {})
    weighted = {"weight": rng.choice((1, 10, 50, 100)), "podAffinityTerm": affinity_term}
    section.setdefault(PREFERRED, []).append(weighted)


def add_preferred_node_affinity(pod: JSON, rng: Random) -> None:
    """Add preferred node affinity by label or by name."""
    name = {"matchFields": [expression("metadata.name", "NotIn", "nonexistent")]}
    preferences: Sequence[JSON] = (
        {"matchExpressions": [expression(RACK, "In", "1")]},
        {"matchExpressions": [expression(RACK, "Exists"), expression(ZONE, "Exists")]},
        {"matchExpressions": [expression(RACK, "DoesNotExist")]},
        {"matchExpressions": [expression(RACK, "Gt", "1")]},
        name,
        {},
    )
    section = pod["spec"].setdefault("affinity", {}).setdefault("nodeAffinity", {})
    for preference in rng.sample(preferences, 2):
        weighted = {"weight": rng.choice((1, 7, 100)), "preference": preference}
        section.setdefault(PREFERRED, []).append(weighted)


def add_soft_toleration(pod: JSON, rng: Random) -> None:
    """Tolerate one of the PreferNoSchedule taints."""
    key = {"key": rng.choice(SOFT)}
    exists = {"operator": "Exists"}
    match = rng.choice((exists, {"value": "a"}, {**exists, "effect": "PreferNoSchedule"}))
    pod["spec"].setdefault("tolerations", []).append({**key, **match})


def add_partial_requests(pod: JSON, rng: Random) -> None:
    """Add a container that requests nothing, or one resource only."""
    if "resources" in pod["spec"]:
        return  # Pod-level requests must cover the containers'.
    requested = rng.choice(({}, {"cpu": "100m"}, {"memory": "1Gi"}, {"cpu": "0"}))
    extra = {"name": "more", "image": "none", "resources": {"requests": requested}}
    part = rng.choice(("initContainers", "containers", "containers"))
    pod["spec"][part] = [extra, *pod["spec"].get(part, ())[rng.randrange(2) :]]


def add_pod_level_resources(pod: JSON, rng: Random) -> None:
    """Set pod-level requests or limits, with small container requests."""
    requested = rng.choice(({"cpu": "1"}, {"memory": "2Gi"}, {"cpu": "1", "memory": "2Gi"}))
    pod["spec"]["resources"] = {rng.choice(("requests", "limits")): requested}
    little = rng.choice(({}, {"cpu": "100m"}, {"memory": "1Mi"}))
    main = {"name": "main", "image": "none", "resources": {"requests": little}}
    no_requests = {"name": "silent", "image": "none"}
    containers = rng.choice(([main], [main, no_requests]))
    pod["spec"] |= {"containers": containers, "initContainers": []}


DECORATORS: Final[Sequence[Callable[[JSON, Random], None]]] = (
    add_soft_spread,
    add_soft_spread,
    add_preferred_pod_affinity,
    add_preferred_pod_affinity,
    add_preferred_node_affinity,
    add_soft_toleration,
    add_partial_requests,
    add_pod_level_resources,
)
