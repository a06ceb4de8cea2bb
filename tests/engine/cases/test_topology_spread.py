"""Topology spread over zones, hosts, capacity types and custom labels (T325-T347)."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import pytest

from tests.support.engine.rounds import Rounds
from tests.support.engine.states import (
    WEB,
    ZONES,
    instance_type,
    make_pods,
    make_state_node,
    pod,
    spread,
    template,
)
from unmoor.engine.cluster_state import NodeClaimTemplate, StateNode
from unmoor.model import names

ZONE, HOST, KIND, ARCH = names.ZONE, names.HOSTNAME, names.CAPACITY_TYPE, names.ARCH
ONE, TWO, THREE = ZONES
SPOT, ON_DEMAND = names.SPOT, names.ON_DEMAND
BIG = {"cpu": "1100m"}
"""Two such pods do not fit the small type."""


def only(key: str, *values: str) -> Any:
    """A provisioner that allows these values alone."""
    return template(wants=[(key, "In", *values)])


def within(key: str, *values: str, preferred: bool = False) -> Any:
    """Node affinity for these values."""
    term = {"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}
    if preferred:
        terms = [{"weight": 1, "preference": term}]
        return {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    required = {"nodeSelectorTerms": [term]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}


class Round(NamedTuple):
    """A number of spread pods with their fields, and the expected counts afterwards."""

    pods: int
    expected: list[int]
    attrs: dict[str, Any] = {}
    template: NodeClaimTemplate | None = None


def pinned(zone: str, expected: list[int]) -> Round:
    return Round(1, expected, {"nodeSelector": {ZONE: zone}, **BIG})


def capacity_round(
    kind: str, expected: list[int], *, pods: int = 1, attrs: Mapping[str, Any] = {}
) -> Round:
    return Round(pods, expected, {**BIG, **attrs}, only(KIND, kind))


def with_selector(selector: Any, key: str = ZONE) -> dict[str, Any]:
    return {"topologySpreadConstraints": [spread(key, labelSelector=selector)]}


ANYWAY = {"topologySpreadConstraints": [spread(KIND, whenUnsatisfiable="ScheduleAnyway")]}
EXPRESSION = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web"]}]}
INVALID = {"matchExpressions": [{"key": "app", "operator": "Sounds", "values": ["good"]}]}
OTHERS = {"matchLabels": {"app": "other"}}
FULL = make_state_node("full", ONE, pod("there", labels=WEB, node="full"), is_cordoned=True)

ROWS: list[tuple[str, str, list[StateNode | NodeClaimTemplate], list[Round]]] = [
    ("T326", ZONE, [template()], [Round(2, [2], with_selector(INVALID))]),  # T326
    ("T327 labels", ZONE, [template()], [Round(4, [1, 1, 2])]),  # T327
    ("T327 expressions", ZONE, [template()], [Round(4, [1, 1, 2], with_selector(EXPRESSION))]),
    ("T327 all three allowed", ZONE, [only(ZONE, *ZONES)], [Round(4, [1, 1, 2])]),
    ("T328", ZONE, [only(ZONE, ONE, TWO)], [Round(4, [2, 2])]),  # T328
    (
        "T329",  # T329
        ZONE,
        [template()],
        [pinned(THREE, [1]), Round(6, [1, 2, 2], BIG, only(ZONE, ONE, TWO))],
    ),
    (
        "T330",  # T330
        ZONE,
        [template()],
        [
            pinned(ONE, [1]),
            pinned(TWO, [1, 1]),
            Round(
                10,
                [1, 1, 6],
                {"topologySpreadConstraints": [spread(skew=5)], **BIG},
                only(ZONE, THREE),
            ),
        ],
    ),
    (
        "T331",  # T331
        ZONE,
        [template(), make_state_node("a", ONE, *make_pods(3, node="a", labels=WEB))],
        [Round(3, [1, 2, 3])],
    ),
    (
        "T332",  # T332
        ZONE,
        [template()],
        [pinned(ONE, [1]), Round(10, [1, 2, 2], BIG, only(ZONE, TWO, THREE))],
    ),
    (
        "T333",  # T333
        ZONE,
        [FULL, make_state_node("b", TWO), make_state_node("c", THREE)],
        [Round(10, [1, 2, 2])],
    ),
    ("T335", ZONE, [template()], [Round(1, [1], with_selector(None))]),  # T335
    (
        "T337 at most one in each",
        ZONE,
        [only(ZONE, ONE, TWO)],
        [Round(3, [1, 1], {"topologySpreadConstraints": [spread(minDomains=3)]})],
    ),  # T337
    (
        "T337 minDomains 3",
        ZONE,
        [template()],
        [Round(11, [3, 4, 4], {"topologySpreadConstraints": [spread(minDomains=3)]})],
    ),
    (
        "T337 minDomains 2",
        ZONE,
        [template()],
        [Round(11, [3, 4, 4], {"topologySpreadConstraints": [spread(minDomains=2)]})],
    ),
    ("T338 one on each", HOST, [template()], [Round(4, [1, 1, 1, 1])]),  # T338
    (
        "T338 four on one",
        HOST,
        [template()],
        [Round(4, [4], {"topologySpreadConstraints": [spread(HOST, 4)]})],
    ),
    ("T339 both", KIND, [template()], [Round(4, [2, 2])]),  # T339
    ("T339 both constraints", KIND, [only(KIND, SPOT, ON_DEMAND)], [Round(4, [2, 2])]),
    (
        "T339 must",
        KIND,
        [template()],
        [capacity_round(SPOT, [1]), capacity_round(ON_DEMAND, [1, 2], pods=5)],
    ),
    (
        "T339 may",
        KIND,
        [template()],
        [
            capacity_round(SPOT, [1], attrs=ANYWAY),
            capacity_round(ON_DEMAND, [1, 5], pods=5, attrs=ANYWAY),
        ],
    ),
    ("T339 nil selector", KIND, [template()], [Round(1, [1], with_selector(None, KIND))]),
    (
        "T339 affinity",
        KIND,
        [template()],
        [
            Round(1, [1], {"affinity": within(KIND, SPOT), **BIG}),
            Round(5, [1, 5], {"affinity": within(KIND, ON_DEMAND)}),
        ],
    ),
    (
        "T339 no affinity",
        KIND,
        [template()],
        [
            Round(
                1,
                [1],
                {"nodeSelector": {KIND: SPOT, names.INSTANCE_TYPE: "single-pod-instance-type"}},
            ),
            Round(5, [1, 2], {}, only(KIND, ON_DEMAND)),
        ],
    ),
    (
        "T339 arch",
        ARCH,
        [template()],
        [
            Round(
                1,
                [1],
                {"nodeSelector": {ARCH: "amd64", names.INSTANCE_TYPE: "single-pod-instance-type"}},
            ),
            Round(5, [1, 2], {}, only(ARCH, "arm64")),
        ],
    ),
    (
        "T346 affinity",
        ZONE,
        [template()],
        [  # T346
            Round(6, [3, 3], {"affinity": within(ZONE, ONE, TWO)}),
            Round(1, [1, 3, 3], {"affinity": within(ZONE, TWO, THREE)}),
            Round(5, [4, 4, 4]),
        ],
    ),
    (
        "T346 requirements",
        ZONE,
        [template()],
        [Round(10, [5, 5], {"affinity": within(ZONE, ONE, TWO)})],
    ),
    (
        "T346 preference",
        ZONE,
        [template()],
        [Round(6, [2, 2, 2], {"affinity": within(ZONE, ONE, TWO, preferred=True)})],
    ),
    (
        "T347 affinity",
        KIND,
        [template()],
        [  # T347
            Round(3, [3], {"affinity": within(KIND, SPOT)}),
            Round(1, [1, 3], {"affinity": within(KIND, SPOT, ON_DEMAND)}),
            Round(5, [4, 5]),
        ],
    ),
]


@pytest.mark.parametrize(
    ("key", "parts", "rounds"),
    [pytest.param(key, parts, rounds, id=name) for name, key, parts, rounds in ROWS],
)
def test_counts_by_domain(
    key: str, parts: list[StateNode | NodeClaimTemplate], rounds: list[Round]
) -> None:
    sim = Rounds(*parts)
    counts = []
    for pods, _, attrs, pool in rounds:
        if pool is not None:
            sim.set_templates(pool)
        sim.add(pods, **{"labels": WEB, "topologySpreadConstraints": [spread(key)], **attrs})
        counts.append(sim.counts(key))

    assert counts == [entry.expected for entry in rounds]


def test_unknown_topology_key_affects_only_its_pod() -> None:
    """Covers T325."""
    sim = Rounds(template())

    plan = sim.schedule(
        pod("odd", labels=WEB, topologySpreadConstraints=[spread("unknown")]), pod("plain")
    )

    assert list(plan.unschedulable) == [("default", "odd")]
    assert list(plan.placements) == [("default", "plain")]


@pytest.mark.parametrize("key", [ZONE, HOST, KIND])
def test_pods_outside_the_selector_are_not_spread(key: str) -> None:
    """T339 has the same for capacity types. Covers T336."""
    sim = Rounds(template())

    sim.add(5, **with_selector(OTHERS, key))

    assert len(sim.nodes) == 1


@pytest.mark.parametrize(
    ("arches", "expected"),
    [(("amd64", "amd64"), 2), (("amd64", "arm64"), 4)],
    ids=["two deployments share nodes", "different architectures cannot share nodes"],
)
def test_two_deployments(arches: tuple[str, str], expected: int) -> None:
    """Deployments that spread over hosts share nodes if their architectures allow it.

    Covers T338.
    """
    sim = Rounds(template())
    pods = []
    for app, arch in zip(("a", "b"), arches, strict=True):
        labels = {"app": app}
        pods += make_pods(
            2,
            app,
            labels=labels,
            nodeSelector={ARCH: arch},
            topologySpreadConstraints=[spread(HOST, labels=labels)],
        )

    sim.schedule(*pods)

    assert len(sim.nodes) == expected


def test_hosts_and_zones_together() -> None:
    """Spreads over zones and over hosts both hold as pods are added. Covers T340."""
    both = [spread(ZONE), spread(HOST, 3)]
    sim = Rounds(template())
    counts, max_per_host = [], []
    for count in (2, 3, 5, 11):
        sim.add(count, labels=WEB, topologySpreadConstraints=both)
        counts.append(sim.counts(ZONE))
        max_per_host.append(max(sim.counts(HOST)))

    assert counts == [[1, 1], [1, 2, 2], [3, 3, 4], [7, 7, 7]]
    assert max(max_per_host) <= 3


def test_over_a_label_that_node_pools_define() -> None:
    """Pods spread evenly over the values that several pools give a label. Covers T341."""
    key = "share"
    spot = template("spot", wants=[(KIND, "In", SPOT), (key, "In", "2", "3", "4", "5")])
    on_demand = template("on-demand", wants=[(KIND, "In", ON_DEMAND), (key, "In", "1")])
    sim = Rounds(spot, on_demand)

    sim.add(20, labels=WEB, topologySpreadConstraints=[spread(key)])

    assert sim.counts(key) == [4, 4, 4, 4, 4]
    assert sim.counts(KIND) == [4, 16]


def test_zone_of_node_pool_at_its_limit_stays_empty() -> None:
    """Covers T342."""
    exhausted = template("poor", wants=[(ZONE, "In", THREE)], remaining={"cpu": 0})
    available = template("rich", wants=[(ZONE, "In", ONE, TWO)])
    both = [spread(ZONE), spread(HOST, whenUnsatisfiable="ScheduleAnyway")]
    sim = Rounds(exhausted, available)

    plan = sim.add(10, labels=WEB, topologySpreadConstraints=both)

    assert sim.counts(ZONE) == sim.counts(HOST) == [1, 1]
    assert len(plan.unschedulable) == 8


def test_hosts_and_capacity_types_together() -> None:
    """Spreads over capacity types and over hosts both hold as pods are added. Covers T343."""
    both = [spread(KIND), spread(HOST, 3)]
    sim = Rounds(template())
    counts, max_per_host = [], []
    for count in (2, 3, 5, 11):
        sim.add(count, labels=WEB, topologySpreadConstraints=both)
        counts.append(sim.counts(KIND))
        max_per_host.append(max(sim.counts(HOST)))

    assert counts == [[1, 1], [2, 3], [5, 5], [10, 11]]
    assert max(max_per_host) <= 3


def test_zones_and_capacity_types_together() -> None:
    """Spreads over zones and over capacity types both hold as pods are added. Covers T344."""
    both = [spread(KIND), spread(ZONE)]
    sim = Rounds(template())
    maxima = []
    for count in (2, 3, 5, 11):
        sim.add(count, labels=WEB, topologySpreadConstraints=both)
        maxima.append((max(sim.counts(KIND)), max(sim.counts(ZONE))))

    for counts, allowed in zip(maxima, [(1, 1), (3, 2), (5, 4), (11, 7)], strict=True):
        assert counts <= allowed
        assert counts[1] <= allowed[1]


EVERYWHERE = [
    instance_type(f"{kind}-{zone}", offered_in=[(zone, kind)])
    for zone in ZONES
    for kind in (SPOT, ON_DEMAND)
]
"""One type for each zone and capacity type."""


@pytest.mark.parametrize(("zones_skew", "kinds_skew"), [(1, 2), (2, 1)])
def test_all_three_together_for_1_to_14_pods(zones_skew: int, kinds_skew: int) -> None:
    """Spreads over zones, capacity types and hosts all stay within their skew. Covers T345."""
    every = [spread(KIND, kinds_skew), spread(ZONE, zones_skew), spread(HOST, 3)]
    sim = Rounds(template(types=EVERYWHERE))
    for count in range(1, 15):
        plan = sim.add(count, labels=WEB, topologySpreadConstraints=every)
        kinds, zones = sim.counts(KIND), sim.counts(ZONE)

        assert not plan.unschedulable
        assert max(kinds) - (min(kinds) if len(kinds) == 2 else 0) <= kinds_skew
        assert max(zones) - (min(zones) if len(zones) == 3 else 0) <= zones_skew
        assert max(sim.counts(HOST)) <= 3


@pytest.mark.parametrize(
    ("key", "sizes", "expected"),
    [
        pytest.param(ZONE, {ONE: 5, TWO: 10}, [5, 10], id="T346"),
        pytest.param(KIND, {SPOT: 5, ON_DEMAND: 5}, [5, 5], id="T347"),
    ],
)
def test_a_node_selector_restricts_the_domains(
    key: str, sizes: dict[str, int], expected: list[int]
) -> None:
    sim = Rounds(template())

    sim.schedule(
        *(
            member
            for value, count in sizes.items()
            for member in make_pods(
                count,
                value,
                labels=WEB,
                nodeSelector={key: value},
                topologySpreadConstraints=[spread(key)],
            )
        )
    )

    assert sim.counts(key) == expected
