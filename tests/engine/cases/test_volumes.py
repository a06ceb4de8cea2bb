"""Volume topology and attach limits (T249-T259, T324)."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import structs

from tests.support.engine import states
from tests.support.engine.rounds import Rounds
from tests.support.engine.states import ZONES, as_object, make_state_node, pod, reasons, template
from unmoor.engine.binpacking import scheduler
from unmoor.engine.pods.volumes import MIGRATED_DRIVERS
from unmoor.engine.reasons import Constraint
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolume, PersistentVolumeClaim, StorageClass

ONE, TWO, THREE = ZONES
DISKS = "disks.example.com"
IN_TREE = "kubernetes.io/aws-ebs"
WAIT_FOR_CONSUMER = "WaitForFirstConsumer"


def expressions(*zones: str) -> Any:
    return {"matchExpressions": [{"key": names.ZONE, "operator": "In", "values": list(zones)}]}


def in_zone(*terms: Any) -> Any:
    """Node affinity, one of whose terms must hold."""
    chosen = {"nodeSelectorTerms": list(terms)}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": chosen}}


def storage_class(name: str, *zones: str, node_pool: str = DISKS, default_since: str = "") -> Any:
    listed = [{"matchLabelExpressions": [{"key": names.ZONE, "values": list(zones)}]}]
    metadata: dict[str, Any] = {"name": name}
    if default_since:
        metadata["annotations"] = {names.DEFAULT_STORAGE_CLASS: "true"}
        metadata["creationTimestamp"] = default_since
    body: dict[str, Any] = {
        "metadata": metadata,
        "provisioner": node_pool,
        "volumeBindingMode": WAIT_FOR_CONSUMER,
    }
    return as_object(StorageClass, {**body, **({"allowedTopologies": listed} if zones else {})})


def volume(name: str, *zones: str, **source: Any) -> Any:
    kind = source or {"csi": {"driver": DISKS, "volumeHandle": name}}
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": [expressions(*zones)]}}}
    spec = {**kind, **(affinity if zones else {})}
    return as_object(PersistentVolume, {"metadata": {"name": name}, "spec": spec})


def claim(name: str, *owners: Any, **spec: Any) -> Any:
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}} if "volumeName" in spec else {}
    metadata = {"name": name, "namespace": "default", "ownerReferences": owners, **bound}
    return as_object(PersistentVolumeClaim, {"metadata": metadata, "spec": spec})


def owner(name: str, **extra: Any) -> Any:
    """Return a controller reference to the pod of this name."""
    attrs = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": f"uid-{name}"}
    return {**attrs, "controller": True, **extra}


def ephemeral_claim(pod_name: str, **spec: Any) -> Any:
    """The claim of an :func:`ephemeral_pod`, as the controller creates it."""
    return claim(f"{pod_name}-data", owner(pod_name), **spec)


def using(name: str, *claims: str, **extra: Any) -> Pod:
    """A pod with these claims."""
    volumes = [
        {"name": f"v{index}", "persistentVolumeClaim": {"claimName": claim_name}}
        for index, claim_name in enumerate(claims)
    ]
    return pod(name, volumes=volumes, **extra)


def ephemeral_pod(name: str, **extra: Any) -> Pod:
    """A pod with a generic ephemeral volume."""
    own: dict[str, Any] = {"volumeClaimTemplate": {"spec": {}}}
    return pod(name, volumes=[{"name": "data", "ephemeral": own}], **extra)


def test_missing_claim_makes_pod_unschedulable() -> None:
    """Covers T249."""
    plan = Rounds(template()).schedule(using("p", "none"))

    assert reasons(plan) == {Constraint.VOLUME}


@pytest.mark.parametrize(
    ("extra", "is_placed"),
    [
        pytest.param({"volumeName": "v"}, True, id="T250"),  # T250
        pytest.param({}, False, id="T250 not bound: kube-scheduler waits, too"),
    ],
)
def test_claim_with_empty_class_must_be_bound(extra: dict[str, Any], *, is_placed: bool) -> None:
    objects = [claim("data", storageClassName="", **extra), volume("v")]

    plan = Rounds(template(), objects=objects).schedule(using("p", "data"))

    assert bool(plan.placements) == is_placed


@pytest.mark.parametrize(
    "objects",
    [
        pytest.param([], id="T251"),  # T251
        pytest.param([claim("data", storageClassName="none")], id="T252"),  # T252
        pytest.param([claim("data", volumeName="none")], id="T253"),  # T253
    ],
)
def test_missing_storage_object_affects_only_its_pod(objects: list[Any]) -> None:
    valid = [storage_class("fast"), claim("sound", storageClassName="fast")]

    plan = Rounds(template(), objects=[*objects, *valid]).schedule(
        using("broken", "data"), using("sound", "sound"), pod("plain")
    )

    assert list(plan.unschedulable) == [("default", "broken")]
    assert len(plan.placements) == 2


PodFactory = Callable[..., Pod]
PLAIN: PodFactory = lambda name, **extra: using(name, "data", **extra)  # noqa: E731
UNBOUND = {"storageClassName": "zonal"}
BOUND = {"volumeName": "v"}
ZONAL = [storage_class("zonal", ONE, TWO), volume("v", ONE, TWO)]
TOPOLOGY_CASES = [
    pytest.param("data", PLAIN, UNBOUND, TWO, id="T254"),  # T254
    pytest.param("p-data", ephemeral_pod, UNBOUND, TWO, id="T255"),  # T255
    pytest.param("data", PLAIN, UNBOUND, None, id="T256"),  # T256
    pytest.param("p-data", ephemeral_pod, UNBOUND, None, id="T256 ephemeral"),
    pytest.param("data", PLAIN, BOUND, TWO, id="T257"),  # T257
    pytest.param("p-data", ephemeral_pod, BOUND, TWO, id="T257 ephemeral"),
    pytest.param("data", PLAIN, BOUND, None, id="T258"),  # T258
    pytest.param("p-data", ephemeral_pod, BOUND, None, id="T258 ephemeral"),
]


@pytest.mark.parametrize(("name", "make", "spec", "expected"), TOPOLOGY_CASES)
def test_volume_topology_restricts_zone(
    name: str, make: PodFactory, spec: dict[str, Any], expected: str | None
) -> None:
    """The volume allows zones 1 and 2; the pod requires 2 or 3, or only 3."""
    desired = in_zone(expressions(TWO, THREE) if expected else expressions(THREE))
    claimed = ephemeral_claim("p", **spec) if name == "p-data" else claim(name, **spec)
    sim = Rounds(template(), objects=[*ZONAL, claimed])

    plan = sim.schedule(make("p", affinity=desired))

    assert list(sim.by_domain(labels={})) == ([expected] if expected else [])
    assert bool(plan.unschedulable) == (expected is None)


@pytest.mark.parametrize(
    "terms",
    [
        [expressions(ONE, THREE), expressions(TWO)],
        [expressions("unknown"), {"matchExpressions": [{"key": names.ARCH, "operator": "Exists"}]}],
    ],
)
def test_volume_zone_applies_to_every_affinity_term(terms: list[Any]) -> None:
    """Covers T259."""
    objects = [claim("data", volumeName="there"), volume("there", TWO)]
    sim = Rounds(template(), objects=objects)

    sim.schedule(using("p", "data", affinity=in_zone(*terms)))

    assert list(sim.by_domain(labels={})) == [TWO]


def claims(count: int, **spec: Any) -> list[Any]:
    return [claim(f"data-{number}", **spec) for number in range(count)]


def ephemeral_claims(count: int, **spec: Any) -> list[Any]:
    return [ephemeral_claim(f"p-{number}", **spec) for number in range(count)]


def claim_pods(count: int) -> list[Pod]:
    return [using(f"p-{number}", f"data-{number}") for number in range(count)]


def ephemeral_pods(count: int) -> list[Pod]:
    return [ephemeral_pod(f"p-{number}") for number in range(count)]


def bound(count: int, **source: Any) -> list[Any]:
    """Bound claims with their volumes, by default CSI disks."""
    return [
        item
        for number in range(count)
        for item in (
            claim(f"data-{number}", volumeName=f"v-{number}"),
            volume(f"v-{number}", **source),
        )
    ]


OLD, NEW = "2020-01-01T00:00:00Z", "2024-01-01T00:00:00Z"
FAST = storage_class("fast")
FAST_ONE = {"storageClassName": "fast"}
LIMITS: list[tuple[str, list[Any], list[Pod], int]] = [
    ("T324 volumes", bound(3), claim_pods(3), 1),  # T324
    ("T324 unprovisioned volumes", [FAST, *claims(3, storageClassName="fast")], claim_pods(3), 1),
    (
        "T324 two for each pod",
        [FAST, *claims(4, storageClassName="fast")],
        [using("p-0", "data-0", "data-1"), using("p-1", "data-2", "data-3")],
        1,
    ),
    (
        "T324 one shared volume",
        [FAST, claim("data", storageClassName="fast")],
        [using(f"p-{number}", "data") for number in range(5)],
        0,
    ),
    ("T324 a file server", bound(5, nfs={"server": "s", "path": "/"}), claim_pods(5), 0),
    (
        "T324 ephemeral, class",
        [FAST, *ephemeral_claims(3, storageClassName="fast")],
        ephemeral_pods(3),
        1,
    ),
    (
        "T324 ephemeral, default class",
        [storage_class("usual", default_since=OLD), *ephemeral_claims(3)],
        ephemeral_pods(3),
        1,
    ),
    (
        "T324 ephemeral, the newest default class",
        [
            storage_class("older", node_pool="other.example.com", default_since=OLD),
            storage_class("newer", default_since=NEW),
            *ephemeral_claims(3),
        ],
        ephemeral_pods(3),
        1,
    ),
    (
        "T324 an older default class does not count",
        [
            storage_class("older", default_since=OLD),
            storage_class("newer", node_pool="other.example.com", default_since=NEW),
            *ephemeral_claims(3),
        ],
        ephemeral_pods(3),
        0,
    ),
    (
        "T324 in-tree plugin",
        [
            *(claim(f"data-{n}", volumeName=f"v-{n}") for n in range(3)),
            *(volume(f"v-{n}", awsElasticBlockStore={"volumeID": f"vol-{n}"}) for n in range(3)),
        ],
        claim_pods(3),
        1,
    ),
    (
        "one in-tree disk behind three volumes",
        bound(3, awsElasticBlockStore={"volumeID": "vol-1"}),
        claim_pods(3),
        0,
    ),
    (
        "inline in-tree disks",
        [],
        [
            pod(f"p-{n}", volumes=[{"name": "d", "awsElasticBlockStore": {"volumeID": f"vol-{n}"}}])
            for n in range(3)
        ],
        1,
    ),
    (
        "T324 ephemeral, in-tree plugin",
        [storage_class("old", node_pool=IN_TREE), *ephemeral_claims(3, storageClassName="old")],
        ephemeral_pods(3),
        1,
    ),
]


@pytest.mark.parametrize(
    ("objects", "pods", "node_claims"), [pytest.param(*fields, id=name) for name, *fields in LIMITS]
)
def test_attach_limit_of_two(objects: list[Any], pods: list[Pod], node_claims: int) -> None:
    limits = {DISKS: 2, MIGRATED_DRIVERS[IN_TREE]: 2}
    sim = Rounds(make_state_node("a", ONE, volume_limits=limits), template(), objects=objects)

    plan = sim.schedule(*pods)

    assert not plan.unschedulable
    assert len(plan.node_claims) == node_claims


def test_an_unknown_class_launches_nothing() -> None:
    """Covers T324."""
    objects = ephemeral_claims(3, storageClassName="unknown")

    plan = Rounds(template(), objects=objects).schedule(*ephemeral_pods(3))

    assert not plan.node_claims
    assert reasons(plan) == {Constraint.VOLUME}


# A claim that only has the name of an ephemeral volume's claim. kube-scheduler checks the owner
# too.

FOREIGN_OWNERS = [
    pytest.param((), "has no controller", id="no owner"),
    pytest.param(
        (owner("p", controller=False),), "has no controller", id="owner is not the controller"
    ),
    pytest.param(
        (owner("p", uid="uid-before"),),
        "refers to Pod p with uid uid-before",
        id="earlier pod of the same name",
    ),
    pytest.param(
        (owner("db", kind="StatefulSet"),),
        "refers to StatefulSet db with uid uid-db",
        id="another controller",
    ),
]


@pytest.mark.parametrize(("owners", "owner_text"), FOREIGN_OWNERS)
@pytest.mark.parametrize("spec", [{"storageClassName": "fast"}, {"volumeName": "v"}])
def test_foreign_ephemeral_claim_makes_pod_unschedulable(
    owners: tuple[Any, ...], owner_text: str, spec: dict[str, Any]
) -> None:
    objects = [FAST, volume("v"), claim("p-data", *owners, **spec)]

    plan = Rounds(make_state_node("a", ONE), template(), objects=objects).schedule(
        ephemeral_pod("p"), pod("other")
    )

    assert list(plan.placements) == [("default", "other")]
    (failure,) = plan.unschedulable["default", "p"]
    assert str(failure) == (
        "volume p-data (spec.volumes[data].ephemeral needs a claim owned by pod p with uid uid-p, "
        f"but its metadata.ownerReferences {owner_text}: delete the claim so that it is recreated, "
        "or rename the pod or the volume)"
    )


@pytest.mark.parametrize(
    ("node", "mode", "to"),
    [
        pytest.param(
            "old", WAIT_FOR_CONSUMER, "b", id="a replacement pod follows the class topology"
        ),
        pytest.param("", WAIT_FOR_CONSUMER, "c", id="a pending pod keeps its volume"),
        pytest.param("old", "Immediate", "c", id="Immediate binding guarantees no zone"),
    ],
)
def test_ephemeral_volume_does_not_pin_rescheduled_pod(node: str, mode: str, to: str) -> None:
    fast = structs.replace(storage_class("fast", TWO, THREE), volume_binding_mode=mode)
    objects = [
        fast,
        volume("v", THREE),
        ephemeral_claim("p", volumeName="v", storageClassName="fast"),
    ]
    rounds = Rounds(
        make_state_node("a", ONE),
        make_state_node("b", TWO),
        make_state_node("c", THREE),
        objects=objects,
    )

    assert rounds.schedule(ephemeral_pod("p", nodeName=node)).placements == {("default", "p"): to}


def test_ephemeral_claim_may_have_other_owners() -> None:
    objects = [FAST, claim("p-data", owner("q", controller=False), owner("p"), **FAST_ONE)]

    assert (
        Rounds(make_state_node("a", ONE), objects=objects).schedule(ephemeral_pod("p")).placements
    )


def test_ephemeral_claim_owner_is_checked_even_if_also_mounted_by_name() -> None:
    """The first volume mounts it as an ordinary claim, whose owner is not checked."""
    both = ephemeral_pod("p").spec.volumes
    shared = using("p", "p-data").spec.volumes
    twice = structs.replace(pod("p"), spec=structs.replace(pod("p").spec, volumes=(*shared, *both)))

    foreign, own = (
        Rounds(
            make_state_node("a", ONE), objects=[FAST, claim("p-data", *owners, **FAST_ONE)]
        ).schedule(twice)
        for owners in ((), (owner("p"),))
    )

    assert not foreign.placements
    assert own.placements


def test_recreated_pod_with_ephemeral_volume_is_a_new_class() -> None:
    before = ephemeral_pod("p")
    after = structs.replace(before, metadata=structs.replace(before.metadata, uid="uid-after"))
    state = states.make_state(
        make_state_node("a", ONE), objects=[FAST, ephemeral_claim("p", **FAST_ONE)]
    )
    classes = scheduler.BinPacker(state, [before, after]).classes

    assert classes.get_id(before) != classes.get_id(after)
