"""Pod node constraints against provisioner requirements (T213-T214, T260-T293, T364-T365)."""

from typing import Any

import pytest

from tests.support.engine.rounds import Rounds
from tests.support.engine.states import WEB, ZONES, instance_type, make_pods, pod, spread, template
from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint

ZONE, ARCH, OS, KIND, TYPE = (
    names.ZONE,
    names.ARCH,
    names.OS,
    names.CAPACITY_TYPE,
    names.INSTANCE_TYPE,
)
ONE, TWO, THREE = ZONES
EXCEPTED = "node-restriction.kubernetes.io/team"
Expression = tuple[str, ...]
"""(key, operator, *values)"""


def expressions(*parts: Expression) -> Any:
    return {
        "matchExpressions": [
            {"key": key, "operator": operator, "values": list(values)}
            for key, operator, *values in parts
        ]
    }


def node_affinity(*required: Any, preferred: tuple[Any, ...] = ()) -> dict[str, Any]:
    """Required terms and preferences, the latter in descending weight."""
    result: dict[str, Any] = {}
    if required:
        key = "requiredDuringSchedulingIgnoredDuringExecution"
        result[key] = {"nodeSelectorTerms": list(required)}
    if preferred:
        result["preferredDuringSchedulingIgnoredDuringExecution"] = [
            {"weight": 100 - index, "preference": item} for index, item in enumerate(preferred)
        ]
    return {"affinity": {"nodeAffinity": result}}


def requires(*parts: Expression) -> dict[str, Any]:
    return node_affinity(expressions(*parts))


def prefers(*parts: Expression) -> Any:
    return node_affinity(preferred=(expressions(*parts),))


def selects(key: str, value: str) -> dict[str, Any]:
    return {"nodeSelector": {key: value}}


def only_node_claim(plan: SchedulingResult) -> NewNodeClaim | None:
    assert len(plan.node_claims) <= 1
    return plan.node_claims[0] if plan.node_claims else None


PLAIN = template()
TEAM = template(wants=[("team", "In", "a")])
IN_TWO = template(wants=[(ZONE, "In", TWO)])
NO, YES = False, True

ROWS: list[tuple[str, NodeClaimTemplate, dict[str, Any], bool]] = [
    ("T213 its provisioner", PLAIN, selects(names.PROVISIONER_NAME, "default"), YES),  # T213
    ("T213 no such provisioner", PLAIN, selects(names.PROVISIONER_NAME, "unknown"), NO),
    ("T213 a zone", PLAIN, selects(ZONE, ONE), YES),
    ("T213 no such zone", PLAIN, selects(ZONE, "unknown"), NO),
    ("T213 a type", PLAIN, selects(TYPE, "default-instance-type"), YES),
    ("T213 no such type", PLAIN, selects(TYPE, "unknown"), NO),
    ("T213 an architecture", PLAIN, selects(ARCH, "arm64"), YES),
    ("T213 no such architecture", PLAIN, selects(ARCH, "unknown"), NO),
    ("T213 an OS", PLAIN, selects(OS, "linux"), YES),
    ("T213 no such OS", PLAIN, selects(OS, "unknown"), NO),
    ("T213 a capacity type", PLAIN, selects(KIND, "spot"), YES),
    ("T213 no such capacity type", PLAIN, selects(KIND, "unknown"), NO),
    ("T213 a custom label", PLAIN, selects("foo", "bar"), NO),
    ("T270", TEAM, {}, YES),  # T270
    ("T271", TEAM, selects("team", "b"), NO),  # T271
    ("T271 zone", IN_TWO, selects(ZONE, ONE), NO),
    ("T272", PLAIN, selects("team", "a"), NO),  # T272
    ("T273", TEAM, requires(("team", "In", "a", "b")), YES),  # T273
    ("T273 zone", IN_TWO, requires((ZONE, "In", TWO, "b")), YES),
    ("T274", TEAM, requires(("team", "In", "b")), NO),  # T274
    ("T274 zone", IN_TWO, requires((ZONE, "In", ONE)), NO),
    ("T277", PLAIN, selects(names.HOSTNAME, "red"), NO),  # T277
    ("T278", PLAIN, selects(ZONE, "unknown"), NO),  # T278
    ("T278 label", TEAM, selects("team", "unknown"), NO),
    ("T279", IN_TWO, selects(ZONE, ONE), NO),  # T279
    ("T280 In", IN_TWO, requires((ZONE, "In", TWO, THREE)), YES),  # T280
    ("T280 Gt", template(wants=[("cores", "In", "8")]), requires(("cores", "Gt", "7")), YES),
    ("T280 Lt", template(wants=[("cores", "In", "8")]), requires(("cores", "Lt", "9")), YES),
    ("T280 Gt no", template(wants=[("cores", "In", "8")]), requires(("cores", "Gt", "8")), NO),
    ("T280 Lt no", template(wants=[("cores", "In", "8")]), requires(("cores", "Lt", "8")), NO),
    ("T281", IN_TWO, requires((ZONE, "In", TWO), (ZONE, "In", "unknown")), NO),  # T281
    ("T282", PLAIN, requires((ZONE, "NotIn", ONE, TWO, "unknown")), YES),  # T282
    ("T282 no", PLAIN, requires((ZONE, "NotIn", *ZONES)), NO),
    ("T284 In", PLAIN, prefers((ZONE, "In", "unknown")), YES),  # T284
    ("T284 NotIn", PLAIN, prefers((ZONE, "NotIn", *ZONES)), YES),
    ("T286 initialized", PLAIN, selects(names.INITIALIZED, "true"), NO),  # T286
    ("T286 hostname", PLAIN, selects(names.HOSTNAME, "a"), NO),
    ("T286 domain", PLAIN, selects("kubernetes.io/team", "a"), NO),
    ("T286 karpenter label domain", PLAIN, selects("karpenter.sh/team", "a"), NO),
    ("T287", template(wants=[(EXCEPTED, "In", "a")]), selects(EXCEPTED, "a"), YES),  # T287
    ("T287 undefined", PLAIN, selects(EXCEPTED, "a"), NO),
    ("T288 zone", PLAIN, selects(ZONE, ONE), YES),  # T288
    ("T288 type", PLAIN, selects(TYPE, "default-instance-type"), YES),
    ("T288 architecture", PLAIN, selects(ARCH, "arm64"), YES),
    ("T288 system", PLAIN, selects(OS, "linux"), YES),
    ("T288 capacity type", PLAIN, selects(KIND, "spot"), YES),
    ("T289 In", PLAIN, requires(("team", "In", "a")), NO),  # T289
    ("T289 NotIn", PLAIN, requires(("team", "NotIn", "a")), YES),
    ("T289 Exists", PLAIN, requires(("team", "Exists")), NO),
    ("T289 DoesNotExist", PLAIN, requires(("team", "DoesNotExist")), YES),
    ("T290 In", TEAM, requires(("team", "In", "a")), YES),  # T290
    ("T290 NotIn", TEAM, requires(("team", "NotIn", "a")), NO),
    ("T290 Exists", TEAM, requires(("team", "Exists")), YES),
    ("T290 DoesNotExist", TEAM, requires(("team", "DoesNotExist")), NO),
    ("T290 In another", TEAM, requires(("team", "In", "b")), NO),
    ("T290 NotIn another", TEAM, requires(("team", "NotIn", "b")), YES),
    ("T290 zone In", IN_TWO, requires((ZONE, "In", TWO)), YES),
    ("T290 zone NotIn", IN_TWO, requires((ZONE, "NotIn", TWO)), NO),
    ("T290 zone Exists", IN_TWO, requires((ZONE, "Exists")), YES),
    ("T290 zone DoesNotExist", IN_TWO, requires((ZONE, "DoesNotExist")), NO),
    ("T290 zone In another", IN_TWO, requires((ZONE, "In", ONE)), NO),
    ("T290 zone NotIn another", IN_TWO, requires((ZONE, "NotIn", ONE)), YES),
    ("T292", PLAIN, requires((ZONE, "In", "unknown"), (ZONE, "Exists")), NO),  # T292
]


@pytest.mark.parametrize(
    ("pool", "pod_spec", "is_placed"),
    [pytest.param(pool, pod_spec, expected, id=name) for name, pool, pod_spec, expected in ROWS],
)
def test_one_pod_and_one_node_pool(
    pool: NodeClaimTemplate, pod_spec: dict[str, Any], *, is_placed: bool
) -> None:
    plan = Rounds(pool).schedule(pod("p", **pod_spec))

    assert bool(plan.placements) == is_placed
    assert bool(plan.unschedulable) != is_placed


def test_devices_as_limits() -> None:
    """A device that is only in a pod's limits still selects the instance type. Covers T214."""

    def with_devices(name: str, kind: str) -> Pod:
        limits = {"limits": {f"{kind}.com/gpu": "1"}}
        return pod(name, containers=[{"name": "main", "resources": limits}])

    sim = Rounds(PLAIN)

    sim.schedule(with_devices("a", "vendor-a"), with_devices("b", "vendor-b"))

    assert sim.nodes == ["gpu-vendor-a", "gpu-vendor-b"]


INTERSECTIONS: list[tuple[str, NodeClaimTemplate, dict[str, Any], str, str]] = [
    ("T275", IN_TWO, {}, ZONE, TWO),  # T275
    ("T276", PLAIN, selects(ZONE, TWO), ZONE, TWO),  # T276
    ("T283 In", PLAIN, prefers((ZONE, "In", TWO, "unknown")), ZONE, TWO),  # T283
    ("T283 NotIn", PLAIN, prefers((ZONE, "NotIn", ONE, THREE)), ZONE, TWO),
    (
        "T285 all three",  # T285
        PLAIN,
        {
            **node_affinity(
                expressions((ZONE, "In", TWO, THREE)), preferred=(expressions((ZONE, "In", TWO)),)
            ),
            "nodeSelector": {KIND: "on-demand"},
        },
        ZONE,
        TWO,
    ),
    (
        "T285 several labels",
        template(wants=[(ARCH, "In", "arm64", "amd64")]),
        requires((ZONE, "In", ONE, THREE), (ZONE, "NotIn", ONE), (ARCH, "NotIn", "amd64")),
        ARCH,
        "arm64",
    ),
    ("T260", PLAIN, requires((ZONE, "In", "unknown")), "", ""),  # T260
    (
        "T261",  # T261
        PLAIN,
        node_affinity(
            *(expressions((ZONE, "In", name)) for name in ("none", "unknown", "nowhere", ONE, TWO))
        ),
        ZONE,
        ONE,
    ),
    (
        "T262",  # T262
        PLAIN,
        node_affinity(
            preferred=tuple(expressions((key, "In", "unknown")) for key in (ZONE, TYPE, ARCH))
        ),
        names.PROVISIONER_NAME,
        "default",
    ),
    (
        "T263",  # T263
        PLAIN,
        node_affinity(
            preferred=(
                expressions((ZONE, "In", "unknown")),
                expressions((ZONE, "In", TWO)),
                expressions((ZONE, "In", ONE)),
            )
        ),
        ZONE,
        TWO,
    ),
    ("T293 the last term is not relaxed", PLAIN, requires((ZONE, "In", "unknown")), "", ""),  # T293
    (
        "T293 preferences with different weights",
        IN_TWO,
        node_affinity(
            preferred=(expressions((ZONE, "In", THREE)), expressions((ZONE, "NotIn", ONE)))
        ),
        ZONE,
        TWO,
    ),
    (
        "T293 a preference against a requirement",
        PLAIN,
        node_affinity(
            expressions((ZONE, "In", THREE)), preferred=(expressions((ZONE, "In", "unknown")),)
        ),
        ZONE,
        THREE,
    ),
    (
        "T293 conflicting preferences",
        PLAIN,
        node_affinity(
            preferred=(expressions((ZONE, "In", "unknown"), (ZONE, "NotIn", "unknown")),)
        ),
        names.PROVISIONER_NAME,
        "default",
    ),
    ("T292 value is kept", IN_TWO, requires((ZONE, "Exists")), ZONE, TWO),
]


@pytest.mark.parametrize(
    ("pool", "pod_spec", "key", "value"),
    [pytest.param(*fields, id=name) for name, *fields in INTERSECTIONS],
)
def test_node_claim_has_intersection_of_requirements(
    pool: NodeClaimTemplate, pod_spec: dict[str, Any], key: str, value: str
) -> None:
    """An empty ``key`` means that no machine is expected."""
    sim = Rounds(pool)
    plan = sim.schedule(pod("p", **pod_spec))

    assert bool(plan.node_claims) == bool(key)
    if key:
        assert sim.state.nodes[0].labels[key] == value


def test_soft_taint_is_relaxed_after_all_affinities() -> None:
    """Covers T264."""
    soft_taint = Taint(key="old", value="yes", effect="PreferNoSchedule")
    preferences = tuple(expressions((key, "In", "unknown")) for key in (ZONE, TYPE))

    plan = Rounds(template(taints=(soft_taint,))).schedule(
        pod("p", **node_affinity(preferred=preferences))
    )

    assert len(plan.placements) == 1
    assert [description.split(" ")[0] for description in plan.relaxed[("default", "p")]] == [
        "preferred",
        "preferred",
        "avoidance",
    ]


def test_node_pool_without_soft_taint_is_preferred() -> None:
    """Covers T267."""
    soft_taint = Taint(key="old", effect="PreferNoSchedule")
    avoided = template("avoided", taints=(soft_taint,), weight=10)

    plan = Rounds(avoided, template("plain")).schedule(pod("p"))

    assert [node_claim.node_pool for node_claim in plan.node_claims] == ["plain"]


@pytest.mark.parametrize(("second", "nodes"), [(TWO, 1), (THREE, 2)])
def test_compatible_pods_share_a_node(second: str, nodes: int) -> None:
    """Covers T291."""
    sim = Rounds(PLAIN)

    plan = sim.schedule(
        pod("first", **requires((ZONE, "In", ONE, TWO))),
        pod("second", **requires((ZONE, "In", second))),
    )

    assert not plan.unschedulable
    assert len(sim.nodes) == nodes


def test_zones_are_counted_across_node_pools() -> None:
    """Covers T364."""
    cheap = [instance_type(f"only-{zone}", zones=(zone,)) for zone in ZONES]
    sim = Rounds(
        template("one", cheap, wants=[(ZONE, "In", ONE)]),
        template("two", cheap, wants=[(ZONE, "In", TWO)]),
        template("three", cheap, wants=[(ZONE, "In", THREE)]),
    )

    sim.add(10, labels=WEB, topologySpreadConstraints=[spread()])

    assert sim.counts() == [3, 3, 4]


DEDICATED = Taint(key="dedicated", value="db", effect="NoSchedule")
TOLERATIONS: list[tuple[str, dict[str, str], bool]] = [
    ("exact", {"key": "dedicated", "value": "db", "effect": "NoSchedule"}, YES),
    ("any effect", {"key": "dedicated", "value": "db"}, YES),
    ("Exists", {"key": "dedicated", "operator": "Exists"}, YES),
    ("everything", {"operator": "Exists"}, YES),
    ("another value", {"key": "dedicated", "value": "web"}, NO),
    ("key only", {"key": "dedicated"}, NO),
    ("another effect", {"key": "dedicated", "value": "db", "effect": "NoExecute"}, NO),
]


@pytest.mark.parametrize(
    ("toleration", "is_placed"),
    [pytest.param(item, expected, id=name) for name, item, expected in TOLERATIONS],
)
def test_node_pool_taints(toleration: dict[str, str], *, is_placed: bool) -> None:
    """Only a pod that tolerates a pool's taint gets a node of that pool. Covers T365."""
    sim = Rounds(template(taints=(DEDICATED,)))

    plan = sim.schedule(pod("p", tolerations=[toleration]), pod("intolerant"))

    assert {name for _, name in plan.placements} == ({"p"} if is_placed else set())
    assert all(state_node.taints == (DEDICATED,) for state_node in sim.state.nodes)


def test_toleration_adds_no_taint() -> None:
    """Covers T365."""
    sim = Rounds(PLAIN)

    sim.schedule(*make_pods(2, tolerations=[{"operator": "Exists"}]))

    assert [state_node.taints for state_node in sim.state.nodes] == [()]


BY_NAME = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["elsewhere"]}]}


def test_only_the_expressions_of_a_preferred_term_count() -> None:
    sim, term = Rounds(template()), BY_NAME | expressions((ZONE, "In", THREE))

    plan = sim.schedule(pod("p", **node_affinity(preferred=(term,))))

    assert (sim.state.nodes[0].labels[ZONE], plan.relaxed) == (THREE, {})


def test_a_preferred_node_name_does_not_cost_a_pod_its_anti_affinity() -> None:
    labels = {"app": "web"}
    apart = {"labelSelector": {"matchLabels": labels}, "topologyKey": names.HOSTNAME}
    spec = node_affinity(preferred=(BY_NAME, expressions((ZONE, "In", "unknown"))))
    spec["affinity"]["podAntiAffinity"] = {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": apart}]
    }

    plan = Rounds(template()).schedule(*(pod(name, labels=labels, **spec) for name in "abc"))

    assert (len(plan.node_claims), plan.relaxed) == (3, {})
