"""Small random states that combine every constraint kind with every other.

A small vocabulary (three zones, two apps, two disks, one port) causes conflicts. Choices come from
hypothesis bytes, so failures shrink: a zero or missing byte picks the simplest option.
"""

from collections.abc import Sequence
from typing import Any

from hypothesis import strategies as st
from msgspec import structs

from tests.support.engine import conformance_samples
from tests.support.engine.states import (
    TYPES,
    ZONES,
    instance_type,
    make_state,
    make_state_node,
    pod,
    required,
    template,
)
from tests.support.engine.storage_objects import DRIVER, NAMESPACES, OBJECTS
from unmoor.engine.cluster_state import (
    ClusterState,
    InFlightNodeClaim,
    NodeClaimTemplate,
    NodePoolHold,
    StateNode,
)
from unmoor.engine.pods.exclusive_resources import HostPort
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint

BYTES = st.binary(min_size=400, max_size=400)
"""The input of the generator. With fewer bytes, states would be nearly empty."""
APPS = ("web", "db")
KEYS = (names.ZONE, names.HOSTNAME, names.CAPACITY_TYPE, "rack")
TAINTS = (
    Taint(key="dedicated", value="db", effect="NoSchedule"),
    Taint(key="old", effect="PreferNoSchedule"),
)


class ByteChooser:
    """Makes choices from a byte string."""

    def __init__(self, data: bytes) -> None:
        """Consume these bytes in order, then zeros."""
        self._bytes = iter(data)

    def number(self, maximum: int) -> int:
        """Return an integer from 0 to ``maximum``."""
        return next(self._bytes, 0) % (maximum + 1)

    def choice[T](self, choices: Sequence[T]) -> T:
        """Pick one; the first should be the simplest."""
        return choices[self.number(len(choices) - 1)]

    def one_in(self, once_in: int) -> bool:
        """Return True with probability 1/``once_in``, and never for a zero byte."""
        return self.number(once_in - 1) == once_in - 1

    def choices[T](self, choices: Sequence[T], maximum: int) -> list[T]:
        """Pick one or more."""
        return [self.choice(choices) for _ in range(1 + self.number(maximum - 1))]


SELECTORS: tuple[Any, ...] = (
    {"matchLabels": {"app": "web"}},
    {"matchLabels": {"app": "db"}},
    {"matchExpressions": [{"key": "app", "operator": "Exists"}]},
    {"matchExpressions": [{"key": "v", "operator": "NotIn", "values": ["1"]}]},
    {},
)
POLICIES = ("nodeAffinityPolicy", "nodeTaintsPolicy")


def random_labels(rng: ByteChooser) -> dict[str, str]:
    """Return an app label, sometimes with a version."""
    result = {"app": rng.choice(APPS)}
    return result | rng.choice(({}, {"v": "1"}, {"v": "2"}))


def random_spread(rng: ByteChooser) -> dict[str, Any]:
    """A topology spread constraint."""
    result: dict[str, Any] = {
        "topologyKey": rng.choice(KEYS),
        "maxSkew": rng.choice((1, 1, 2)),
        "whenUnsatisfiable": rng.choice(("DoNotSchedule", "ScheduleAnyway")),
        "labelSelector": rng.choice(SELECTORS),
    }
    if rng.one_in(2):
        result["matchLabelKeys"] = ["v"]
    if result["whenUnsatisfiable"] == "DoNotSchedule" and rng.one_in(4):
        result["minDomains"] = 1 + rng.number(3)
    for policy in POLICIES:
        if rng.one_in(4):
            result[policy] = rng.choice(("Honor", "Ignore"))
    return result


NARROWINGS: tuple[dict[str, Any], ...] = (
    {},
    {},
    {},
    {"namespaces": ["other"]},
    {"namespaceSelector": {}},
    {"namespaceSelector": {"matchLabels": {"team": "b"}}},
    {"matchLabelKeys": ["v"]},
    {"mismatchLabelKeys": ["v"]},
)


def random_term(rng: ByteChooser) -> dict[str, Any]:
    """A pod affinity term."""
    result = {"topologyKey": rng.choice(KEYS), "labelSelector": rng.choice(SELECTORS)}
    return result | rng.choice(NARROWINGS)


EXPRESSIONS: tuple[Any, ...] = (
    {"key": names.ZONE, "operator": "In", "values": [ZONES[0], ZONES[1]]},
    {"key": names.ZONE, "operator": "NotIn", "values": [ZONES[2]]},
    {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["spot"]},
    {"key": names.ARCH, "operator": "In", "values": ["amd64"]},
    {"key": "disk", "operator": "In", "values": ["ssd"]},
    {"key": "disk", "operator": "DoesNotExist", "values": []},
    {"key": "cores", "operator": "Gt", "values": ["3"]},
    {"key": "cores", "operator": "Lt", "values": ["3"]},
    {"key": "cores", "operator": "Exists", "values": []},
    {"key": "team", "operator": "In", "values": ["a", "b"]},
)


def random_affinity(rng: ByteChooser) -> dict[str, Any]:
    """Node affinity, pod affinity and anti-affinity, each required, preferred, or not at all."""
    result: dict[str, Any] = {}
    required_key, preferred_key = (
        f"{strength}DuringSchedulingIgnoredDuringExecution"
        for strength in ("required", "preferred")
    )
    if rng.one_in(3):
        terms = [{"matchExpressions": rng.choices(EXPRESSIONS, 2)} for _ in rng.choices((0,), 2)]
        if rng.one_in(2):
            preferred = [{"weight": 1 + rng.number(2), "preference": term} for term in terms]
            result["nodeAffinity"] = {preferred_key: preferred}
        else:
            result["nodeAffinity"] = {required_key: {"nodeSelectorTerms": terms}}
    for kind in ("podAffinity", "podAntiAffinity"):
        if rng.one_in(4):
            others = [random_term(rng) for _ in rng.choices((0,), 2)]
            result[kind] = required(*others)
            if rng.one_in(2):
                result[kind] = {
                    preferred_key: [
                        {"weight": 1 + rng.number(2), "podAffinityTerm": term} for term in others
                    ]
                }
    return result


PVCS: tuple[dict[str, Any], ...] = (
    *(
        {"persistentVolumeClaim": {"claimName": name}}
        for name in ("bound", "waiting", "second", "mine", "unbound", "missing")
    ),
    {"ephemeral": {"volumeClaimTemplate": {"spec": {"storageClassName": "fast"}}}},
)
"""Only an owner's first pod has its ephemeral claim. The second has another pod's, or none."""
DISKS: tuple[dict[str, Any], ...] = (
    {"awsElasticBlockStore": {"volumeID": "d"}},
    {"gcePersistentDisk": {"pdName": "d"}},
    {"gcePersistentDisk": {"pdName": "d", "readOnly": True}},
    {"rbd": {"monitors": ["m1", "m2"], "image": "d"}},
    {"rbd": {"monitors": ["m2", "m3"], "image": "d"}},
    {"rbd": {"monitors": ["m3"], "image": "d"}},
)


def _sidecar(address: str) -> dict[str, Any]:
    """Return a sidecar with a host port."""
    port = {"hostPort": 80, "hostIP": address}
    return {"name": "side", "restartPolicy": "Always", "ports": [port]}


def _container(**resources: dict[str, str]) -> dict[str, Any]:
    return {"name": "main", "resources": resources}


RARE_FIELDS: tuple[tuple[int, str, Sequence[Any]], ...] = (
    (6, "tolerations", [[{"key": key, "operator": "Exists"}] for key in ("dedicated", "")]),
    (6, "nodeSelector", [{"disk": "ssd"}, {names.ZONE: ZONES[0]}, {names.OS: "linux"}]),
    (3, "volumes", [[{"name": "v", **source}] for source in (*PVCS[:3], *PVCS, *DISKS)]),
    (8, "requests", [{"vendor-a.com/gpu": amount} for amount in ("0", "1")]),
    (
        6,
        "initContainers",
        [
            *([_sidecar(address)] for address in ("", "10.0.0.1")),
            [_container(requests={"cpu": "4"})],
        ],
    ),
    (12, "containers", [[_container(limits={"cpu": "2"})]]),
    (16, "cpu", ["nonsense"]),
    *((16, field, choices) for field, choices in sorted(conformance_samples.FIELDS.items())),
)
"""(1 in N, spec field or argument of the pod builder, choices). Fields of the conformance cases are
included automatically; add a row to make one more frequent or more varied.
"""


def random_pod_fields(rng: ByteChooser) -> dict[str, Any]:
    """Return the fields of one owner's pods."""
    result: dict[str, Any] = {
        "labels": random_labels(rng),
        "cpu": rng.choice(("", "500m", "1", "3")),
    }
    result["namespace"] = rng.choice((NAMESPACES[0], *NAMESPACES))
    if rng.one_in(2):
        result["affinity"] = random_affinity(rng)
    if rng.one_in(2):
        result["topologySpreadConstraints"] = [random_spread(rng) for _ in rng.choices((0,), 2)]
    for once_in, field, choices in RARE_FIELDS:
        if rng.one_in(once_in):
            result[field] = rng.choice(choices)
    return result


def random_variant(rng: ByteChooser, attrs: dict[str, Any]) -> dict[str, Any]:
    """Change one field, which must put the pods into different equivalence classes."""
    _, field, choices = rng.choice(RARE_FIELDS)
    return {**attrs, field: rng.choice(choices)}


def random_pods(rng: ByteChooser) -> list[Pod]:
    """Return the pending pods of a few owners, sometimes with a variant."""
    pods: list[Pod] = []
    attrs: dict[str, Any] = {}
    for number in range(1 + rng.number(3)):
        attrs = random_pod_fields(rng)
        pods += [pod(f"p{number}-{index}", **dict(attrs)) for index in range(1 + rng.number(4))]
    if rng.one_in(3):
        variant = random_variant(rng, attrs)
        pods += [pod(f"twin-{index}", **dict(variant)) for index in range(1 + rng.number(2))]
    return pods


def random_nodes(rng: ByteChooser) -> list[StateNode]:
    """Return a few existing nodes with pods."""
    nodes = []
    for number in range(rng.number(4)):
        name = f"node-{number}"
        if rng.one_in(8):
            nodes.append(
                conformance_samples.rename_node(rng.choice(conformance_samples.NODES), name)
            )
            continue
        bound = []
        for index in range(rng.number(2)):
            attrs = {
                key: value
                for key, value in random_pod_fields(rng).items()
                if key != "schedulingGates"
            }
            bound.append(pod(f"{name}-{index}", node=name, **attrs))
        zone = rng.choice((*ZONES, ""))
        extra: dict[str, Any] = {
            "labels": {
                **rng.choice(({}, {"disk": "ssd"}, {"disk": "hdd"})),
                **rng.choice(({}, {"cores": "2"}, {"cores": "4"})),
                **rng.choice(({}, {"rack": "r1"}, {"rack": "r2"})),
                **rng.choice(({}, {names.CAPACITY_TYPE: "spot"})),
                **rng.choice(({names.OS: "linux"}, {})),
            },
            "cpu": rng.choice(("8", "4", "2")),
            "taints": rng.choice(((), (), TAINTS[:1], TAINTS[1:])),
            "is_cordoned": rng.one_in(8),
            "is_initialized": not rng.one_in(4),
        }
        if rng.one_in(12):
            extra["is_marked_for_deletion"] = True
        if rng.one_in(2):
            extra["volume_limits"] = dict.fromkeys((DRIVER, names.EBS_DRIVER), rng.choice((0, 1)))
        if rng.one_in(4):
            extra["daemon_reserved"] = {"cpu": 500}
        if rng.one_in(6):
            extra["exclusive_resources"] = (HostPort(80),)
        if rng.one_in(5):
            extra["nominated"] = (pod(f"{name}-nominee", **random_pod_fields(rng)),)
        nodes.append(make_state_node(name, zone, *bound, **extra))
    return nodes


UNAVAILABLE_TYPE = instance_type("sold-out", cpu=8, memory_gib=8, zones=())
ALL_TYPES = (
    *TYPES,
    UNAVAILABLE_TYPE,
    instance_type("zone-3", cpu=8, memory_gib=16, zones=ZONES[2:]),
)
REQUIREMENTS: tuple[Any, ...] = (
    (names.ZONE, "In", *ZONES[:2]),
    (names.CAPACITY_TYPE, "In", "on-demand"),
    ("rack", "In", "r1", "r2"),
    ("disk", "In", "ssd"),
    ("cores", "Gt", "1"),
    ("rack", "Exists"),
)


def random_templates(rng: ByteChooser) -> list[NodeClaimTemplate]:
    """Up to two provisioners."""
    templates = []
    for number in range(rng.number(2)):
        extra: dict[str, Any] = {
            "wants": [rng.choice(REQUIREMENTS) for _ in range(rng.number(2))],
            "weight": rng.number(1),
            "taints": rng.choice(((), (), TAINTS[:1], TAINTS[1:])),
            "daemon_overhead": rng.choice(({}, {}, {"cpu": 200, "pods": 1})),
            "exclusive_resources": rng.choice(((), (), (), (HostPort(80),))),
            "remaining": rng.choice(({}, {}, {"cpu": 6000}, {"pods": 9})),
            "problem": rng.choice(("", "", "", "invalid provisioner")),
            "hold": rng.choice(
                (
                    None,
                    None,
                    None,
                    NodePoolHold("launches are paused"),
                    NodePoolHold("Machines are rejected", True),
                )
            ),
        }
        templates.append(template(f"p{number}", ALL_TYPES, **extra))
    return templates


def random_state(rng: ByteChooser) -> ClusterState:
    """Return nodes, provisioners, and sometimes an in-flight machine."""
    templates = random_templates(rng)
    base = make_state(*random_nodes(rng), *templates, objects=OBJECTS)
    in_flight: tuple[InFlightNodeClaim, ...] = ()
    if templates and rng.one_in(4):
        first = templates[0]
        in_flight = (
            InFlightNodeClaim(
                name="started-0",
                node_pool=first.node_pool,
                requirements=first.requirements,
                taints=first.taints,
                types=first.types[:2],
                daemon_overhead=first.daemon_overhead,
                exclusive_resources=first.exclusive_resources,
            ),
        )
    return ClusterState(
        view=base.view, nodes=base.nodes, in_flight=in_flight, templates=base.templates
    )


def with_random_nominations(
    rng: ByteChooser, state: ClusterState, pods: Sequence[Pod]
) -> ClusterState:
    """Nominate some of the pods, as an earlier plan would."""
    targets = [
        *(node.name for node in state.nodes),
        *(node.name for node in state.in_flight),
        "node-gone",
    ]
    keys = [pod.key for pod in pods if rng.one_in(2)]
    return structs.replace(state, nominations={key: rng.choice(targets) for key in keys})
