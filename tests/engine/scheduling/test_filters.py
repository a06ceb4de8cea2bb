from collections.abc import Iterable, Mapping

import pytest

from tests.support.builders import node_manifest, pod_manifest
from tests.support.conformance.decoding import read
from unmoor.engine.pods import requests
from unmoor.engine.reasons import Constraint
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode
from unmoor.engine.snapshot.state_node import NodeSources, build_state_node
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import NodeSelector, NodeSelectorTerm
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.pod_spec import Affinity, Container, NodeAffinity, ResourceRequirements
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.snapshot import View

CORDON = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
DEDICATED = Taint(key="dedicated", value="db", effect="NoSchedule")
ROTTEN = Taint(key="rotten", effect="NoExecute")
SOFT_TAINT = Taint(key="old", effect="PreferNoSchedule")
ANY_TAINT = Toleration(operator="Exists")


def ssd_node(
    *, cordoned: bool = False, taints: tuple[Taint, ...] = (), cpu: str = "4", pods: int = 10
) -> Node:
    meta = {"labels": {"disk": "ssd", "cores": "4"}}
    capacity = {"cpu": cpu, "memory": "8Gi", "pods": pods}
    return read(node_manifest("a", meta, capacity=capacity, unschedulable=cordoned, taints=taints))


def container(cpu: str = "", *, limit: str = "", restart_policy: str | None = None) -> Container:
    return Container(
        name="main",
        resources=ResourceRequirements(
            requests={"cpu": cpu} if cpu else {}, limits={"cpu": limit} if limit else {}
        ),
        restart_policy=restart_policy,
    )


def pod_with(spec: PodSpec = PodSpec(containers=(container("1"),)), phase: str = "Running") -> Pod:
    return read(pod_manifest("p", status={"phase": phase}) | {"spec": spec})


def free_on(target: Node, existing: Iterable[Pod]) -> Mapping[str, int]:
    state_node = build_state_node(
        NodeSources(node=target, node_claim=None, pods=tuple(existing)), ()
    ).state_node
    return ExistingNode(state_node, View.from_objects()).free


def with_node_affinity(*terms: tuple[tuple[str, str, tuple[str, ...]], ...]) -> PodSpec:
    selector = NodeSelector(
        node_selector_terms=tuple(
            NodeSelectorTerm(
                match_expressions=tuple(
                    NodeSelectorRequirement(key=key, operator=operator, values=values)
                    for key, operator, values in term
                )
            )
            for term in terms
        )
    )
    return PodSpec(affinity=Affinity(node_affinity=NodeAffinity(required=selector)))


def run_filters(spec: PodSpec, target: Node, *existing: Pod) -> list[tuple[Constraint, str]]:
    amounts = requests.pod_requests(pod_with(spec))
    failures = filters.filter_daemon_pod(pod_with(spec), target)
    failures += filters.filter_resources(amounts, free_on(target, existing))
    return [(failure.constraint, failure.subject) for failure in failures]


@pytest.mark.parametrize(
    ("spec", "target", "expected"),
    [
        pytest.param(PodSpec(), ssd_node(), [], id="an unconstrained node accepts any pod"),
        pytest.param(
            PodSpec(), ssd_node(cordoned=True), [(Constraint.UNSCHEDULABLE, "a")], id="cordoned"
        ),
        pytest.param(
            PodSpec(),
            ssd_node(cordoned=True, taints=(CORDON,)),
            [(Constraint.UNSCHEDULABLE, "a")],
            id="cordon and its taint are one reason",
        ),
        pytest.param(
            PodSpec(),
            ssd_node(taints=(CORDON,)),
            [(Constraint.TAINT, "node.kubernetes.io/unschedulable:NoSchedule")],
            id="the cordon taint alone rejects",
        ),
        pytest.param(
            PodSpec(tolerations=(ANY_TAINT,)),
            ssd_node(cordoned=True, taints=(CORDON, DEDICATED, ROTTEN)),
            [],
            id="a wildcard toleration matches every taint",
        ),
        pytest.param(
            PodSpec(),
            ssd_node(taints=(DEDICATED, SOFT_TAINT, ROTTEN)),
            [(Constraint.TAINT, "dedicated:NoSchedule"), (Constraint.TAINT, "rotten:NoExecute")],
            id="hard taints are reported, soft taints are not",
        ),
        pytest.param(PodSpec(node_selector={"disk": "ssd"}), ssd_node(), [], id="selector matches"),
        pytest.param(
            PodSpec(node_selector={"disk": "hdd", "gpu": "yes"}),
            ssd_node(),
            [(Constraint.NODE_SELECTOR, "disk"), (Constraint.NODE_SELECTOR, "gpu")],
            id="two selector mismatches",
        ),
        pytest.param(
            with_node_affinity((("disk", "In", ("hdd",)),), (("cores", "Gt", ("3",)),)),
            ssd_node(),
            [],
            id="one term of the affinity is enough",
        ),
        pytest.param(
            with_node_affinity((("disk", "In", ("ssd",)), ("cores", "Gt", ("4",)))),
            ssd_node(),
            [(Constraint.NODE_AFFINITY, "a")],
            id="all expressions of a term must hold",
        ),
        pytest.param(
            with_node_affinity(),
            ssd_node(),
            [(Constraint.NODE_AFFINITY, "a")],
            id="no terms match no node",
        ),
        pytest.param(
            with_node_affinity((("disk", "Sounds", ("good",)),)),
            ssd_node(),
            [(Constraint.NODE_AFFINITY, "a")],
            id="invalid affinity",
        ),
        pytest.param(
            PodSpec(containers=(container("4001m"),)),
            ssd_node(),
            [(Constraint.RESOURCES, "cpu")],
            id="too large",
        ),
        pytest.param(PodSpec(containers=(container("4"),)), ssd_node(), [], id="exactly full"),
        pytest.param(
            PodSpec(), ssd_node(pods=0), [(Constraint.RESOURCES, "pods")], id="pod limit reached"
        ),
    ],
)
def test_node_filters(spec: PodSpec, target: Node, expected: list[tuple[Constraint, str]]) -> None:
    assert run_filters(spec, target) == expected


def test_resource_failure_reports_shortfall() -> None:
    existing = pod_with(PodSpec(containers=(container("3"),)))
    free = free_on(ssd_node(), [existing])

    amounts = requests.pod_requests(pod_with(PodSpec(containers=(container("1500m"),))))

    (failure,) = filters.filter_resources(amounts, free)

    assert failure.shortfall == 500
    assert str(failure) == "insufficient cpu (500m short)"


@pytest.mark.parametrize(
    ("spec", "cpu_milli"),
    [
        pytest.param(PodSpec(containers=(container("1"), container("500m"))), 1500, id="sum"),
        pytest.param(
            PodSpec(containers=(container("1"),), init_containers=(container("3"), container("2"))),
            3000,
            id="the largest init container, one after the other",
        ),
        pytest.param(
            PodSpec(
                containers=(container("1"),),
                init_containers=(container("2", restart_policy="Always"),),
            ),
            3000,
            id="a sidecar runs beside the containers",
        ),
        pytest.param(
            PodSpec(
                containers=(container("1"),),
                init_containers=(container("1", restart_policy="Always"), container("4")),
            ),
            5000,
            id="a sidecar runs beside later init containers",
        ),
        # N10
        pytest.param(
            PodSpec(
                containers=(container("1"),),
                init_containers=(
                    container("500m", restart_policy="Always"),
                    container("1200m"),
                ),
            ),
            1700,
            id="an init container after a sidecar",
        ),
        pytest.param(
            PodSpec(
                containers=(container("1"),),
                init_containers=(
                    container("1200m"),
                    container("500m", restart_policy="Always"),
                ),
            ),
            1500,
            id="an init container before a sidecar",
        ),
        pytest.param(
            PodSpec(containers=(container("1"),), overhead={"cpu": "250m"}), 1250, id="overhead"
        ),
        pytest.param(
            PodSpec(containers=(container(limit="2"),)),
            2000,
            id="the request defaults to the limit",
        ),
        pytest.param(
            PodSpec(containers=(container("1", limit="2"),)), 1000, id="a request overrides a limit"
        ),
    ],
)
def test_requests(spec: PodSpec, cpu_milli: int) -> None:
    assert requests.pod_requests(pod_with(spec)) == {"cpu": cpu_milli, "pods": 1}


@pytest.mark.parametrize(
    "spec",
    [
        PodSpec(containers=(container("1"), container("-1m"))),
        PodSpec(containers=(container("1", limit="2"),), init_containers=(container("-8"),)),
        PodSpec(containers=(container("1"),), overhead={"cpu": "-1"}),
        PodSpec(resources=ResourceRequirements(requests={"cpu": "-1"})),
    ],
)
def test_negative_requests_are_rejected(spec: PodSpec) -> None:
    with pytest.raises(QuantityError, match=r"'-\w+' .* resource cpu; must be 0 or more"):
        requests.pod_requests(pod_with(spec))


def test_terminal_pods_use_no_resources() -> None:
    done = pod_with(PodSpec(containers=(container("3"),)), phase="Succeeded")

    assert free_on(ssd_node(), [done])["cpu"] == 4000


def test_daemon_filter_ignores_resources() -> None:
    large = pod_with(PodSpec(containers=(container("64"),)))

    assert filters.filter_daemon_pod(large, ssd_node()) == ()
