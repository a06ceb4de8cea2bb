"""Tests that small pods wait, up to a timeout, until larger ones are rescheduled."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, moment
from tests.support.policy.eviction_order import TIMEOUT_S, command
from tests.support.policy.priced_cluster import LARGE, node, pod
from unmoor.analysis.diagnosis import eviction
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.events import remaining_pod_verdicts
from unmoor.lifecycle import conditions
from unmoor.model.config.settings import Settings
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Object, ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.disruption import Disruption, DisruptionPhase, EvictionPriority
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.rescheduling import eviction_order
from unmoor.policy.rescheduling.eviction_order import MAX_SEQUENTIAL_NODES
from unmoor.policy.rescheduling.remaining_pods import get_pod_size
from unmoor.runtime.reconcile.registry import map_pod_to_later_nodes
from unmoor.steps.verdict import Method

BIG = pod("big-1", "a", cpu="4")
SMALL = pod("small-1", "b", cpu="100m")


def deleted_nodes() -> list[Object]:
    return [
        obj
        for name in "ab"
        for obj in node(name, LARGE, is_cordoned=True, disruption="one", deleted_at=at(0))
    ]


def evicted_now(
    *objects: Object,
    disruption: Disruption | None = None,
    rejected: str = "",
    after_s: float = 1.0,
    **settings: Any,
) -> list[str]:
    """Return the pods to evict now from node ``b``. ``rejected`` is a pod blocked by a PDB."""
    problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "held")
    observations: dict[tuple[QueryKind, str], Observation[Any]] = {}
    if rejected:
        observations[QueryKind.EVICTION, rejected] = Observation(moment(), problem=problem)
    view = View.from_objects(
        *deleted_nodes(),
        *objects,
        disruption or command(),
        settings=Settings(**settings),
        observations=observations,
    )
    node_b = view.node("b")
    assert node_b is not None
    node_pods = view.pods_on("b")
    plan = DrainPlan(waiting=node_pods, to_evict=node_pods)
    return [
        member.name
        for member in eviction_order.apply_eviction_order(
            view, node_b, plan, moment(after_s), None
        ).to_evict
    ]


def created_at(base: Pod, at_s: float = 0.0) -> Pod:
    return builders.replace_fields(base, metadata__creation_timestamp=at(at_s))


def ready(base: Pod) -> Pod:
    return builders.replace_fields(base, status__conditions=(conditions.true("Ready"),))


def pdb(allowed: int) -> PodDisruptionBudget:
    base = PodDisruptionBudget(metadata=ObjectMeta(name="all", namespace="shop"))
    return builders.replace_fields(
        base, spec__selector=LabelSelector(), status__disruptions_allowed=allowed
    )


def terminating(base: Pod) -> Pod:
    return builders.replace_fields(base, metadata__deletion_timestamp=at(30))


def replacement_pod(base: Pod, name: str, on: str = "", **overrides: Any) -> Pod:
    created = pod(name, on, cpu=str(base.spec.containers[0].resources.requests["cpu"]), **overrides)
    return created if overrides or on else builders.replace_fields(created, status__conditions=())


def test_small_pod_waits_for_large_pod_on_other_node() -> None:
    assert evicted_now(BIG, SMALL) == []
    assert evicted_now(SMALL) == ["small-1"]


def test_small_pod_waits_until_large_pod_is_rescheduled() -> None:
    assert evicted_now(terminating(BIG), SMALL) == []
    assert evicted_now(terminating(BIG), replacement_pod(BIG, "big-2"), SMALL) == []
    assert evicted_now(replacement_pod(BIG, "big-2"), SMALL) == []
    assert evicted_now(terminating(BIG), replacement_pod(BIG, "big-2", on="c"), SMALL) == [
        "small-1"
    ]


def test_pods_in_same_size_bucket_are_evicted_together() -> None:
    assert evicted_now(BIG, pod("other-1", "b", cpu="5"), SMALL) == ["other-1"]
    assert evicted_now(pod("tiny-1", "b", cpu="400m"), SMALL) == ["small-1", "tiny-1"]


EQUAL = pod("big-1", "a", cpu="400m")


@pytest.mark.parametrize(
    ("earlier", "overrides", "is_blocked"),
    [
        pytest.param([EQUAL], {}, True, id="not asked yet"),
        pytest.param([terminating(EQUAL)], {}, False, id="terminating"),
        pytest.param([EQUAL], {"rejected": EQUAL.uid}, False, id="rejected by no budget"),
        pytest.param([EQUAL, pdb(0)], {"rejected": EQUAL.uid}, False, id="held by a budget"),
        pytest.param([EQUAL, pdb(1)], {"rejected": EQUAL.uid}, True, id="its budget recovered"),
        pytest.param([EQUAL], {"after_s": TIMEOUT_S}, False, id="for too long"),
        pytest.param([pod("big-1", "a", cpu="400m", owners=[])], {}, False, id="bare pod"),
        pytest.param(
            [pod("big-1", "a", cpu="400m", spec={"tolerations": [{"operator": "Exists"}]})],
            {},
            False,
            id="may return",
        ),
    ],
)
def test_equal_pods_are_evicted_node_by_node(
    earlier: list[Object], overrides: dict[str, Any], *, is_blocked: bool
) -> None:
    assert evicted_now(*earlier, SMALL, **overrides) == ([] if is_blocked else ["small-1"])


@pytest.mark.parametrize(("offset", "expected"), [(-2, []), (-1, ["small-1"])])
def test_large_command_evicts_equal_pods_at_once(offset: int, expected: list[str]) -> None:
    names = ("a", "b", *map(str, range(MAX_SEQUENTIAL_NODES + offset)))
    disruption = builders.replace_fields(
        command(), spec__nodes=builders.disruption(nodes=names).spec.nodes
    )
    assert evicted_now(EQUAL, SMALL, disruption=disruption) == expected


def test_eviction_on_earlier_node_enqueues_later_nodes() -> None:
    view = View.from_objects(*deleted_nodes(), EQUAL, SMALL, command())
    assert list(map_pod_to_later_nodes(view, EQUAL, terminating(EQUAL))) == ["b"]
    assert list(map_pod_to_later_nodes(view, SMALL, terminating(SMALL))) == []
    assert list(map_pod_to_later_nodes(view, terminating(EQUAL), terminating(EQUAL))) == []


def test_returned_pod_is_not_waited_for() -> None:
    tolerant = pod("big-1", "a", cpu="4", spec={"tolerations": [{"operator": "Exists"}]})
    assert evicted_now(tolerant, SMALL) == []
    assert evicted_now(created_at(tolerant), SMALL) == ["small-1"]


def test_bare_pod_is_not_waited_for() -> None:
    assert evicted_now(pod("big-1", "a", cpu="4", owners=[]), SMALL) == ["small-1"]


@pytest.mark.parametrize(("after_s", "expected"), [(1, []), (20, ["small-1"])])
def test_pod_waiting_for_new_pvc_is_waited_for(after_s: float, expected: list[str]) -> None:
    volumes = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]
    waiting = created_at(pod("big-2", "", cpu="4", spec={"volumes": volumes}))
    assert evicted_now(terminating(BIG), waiting, SMALL, after_s=after_s) == expected


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
def test_previously_pending_sibling_is_not_the_replacement(kind: str) -> None:
    owner, disruption = as_stateful(1, ready=1) if kind == "StatefulSet" else (OWNER, command())
    assert (
        evicted_now(
            owner, terminating(BIG), pod("big-2", "", cpu="4"), SMALL, disruption=disruption
        )
        == []
    )


@pytest.mark.parametrize(
    ("replicas", "others", "expected"),
    [
        pytest.param(1, [], [], id="about to be made"),
        pytest.param(0, [], ["small-1"], id="scaled down"),
        pytest.param(2, [pod("big-0", "c")], ["small-1"], id="waits for a sibling to be ready"),
        pytest.param(2, [ready(pod("big-0", "c"))], [], id="has a larger sibling"),
        pytest.param(2, [ready(pod("big-0", "c", "100m"))], ["small-1"], id="is no larger"),
        pytest.param(2, [ready(terminating(pod("big-0", "c")))], ["small-1"], id="one terminates"),
    ],
)
def test_stateful_set_pod_about_to_be_recreated(
    replicas: int, others: list[Pod], expected: list[str]
) -> None:
    owner, disruption = as_stateful(replicas)
    assert evicted_now(owner, *others, SMALL, disruption=disruption) == expected


def test_missing_stateful_set_pod_blocks_only_until_timeout() -> None:
    owner, disruption = as_stateful(1)
    done = EvictionPriority(kind="ReplicaSet", namespace="shop", name="done", uid="done")
    disruption = builders.replace_fields(disruption, status__evict_first=(done,))
    assert evicted_now(owner, SMALL, disruption=disruption) == []
    assert evicted_now(owner, SMALL, disruption=disruption, after_s=TIMEOUT_S) == ["small-1"]


def as_stateful(replicas: int, ready: int = 2) -> tuple[Object, Disruption]:
    """Return ``big`` as a StatefulSet with this many ready pods, and the command."""
    meta = ObjectMeta(name="big", namespace="shop", uid="uid-ReplicaSet-big")
    big, small = command().spec.moved
    moved = (builders.replace_fields(big, kind="StatefulSet", ready=ready), small)
    owner = builders.replace_fields(StatefulSet(metadata=meta), spec__replicas=replicas)
    return owner, builders.replace_fields(command(), spec__moved=moved)


def test_constrained_pod_is_evicted_before_equal_pod() -> None:
    constrained = pod("choosy-1", "a", cpu="4", spec={"nodeSelector": {"disk": "fast"}})
    assert evicted_now(constrained, pod("other-1", "b", cpu="4")) == []


@pytest.mark.parametrize(
    "overrides",
    [
        {"rejected": BIG.uid},
        {"after_s": TIMEOUT_S},
        {"disruption": command(phase=DisruptionPhase.PENDING)},
        {"disruption": command(method="drift")},
        {"disruption": command(phase_since=at(3600))},
        {"disruption": command(phase_since=None)},
    ],
)
def test_cases_without_waiting(overrides: dict[str, Any]) -> None:
    """The large pod is blocked by a PDB, the timeout passed, or ordering does not apply."""
    assert evicted_now(BIG, SMALL, **overrides) == ["small-1"]


def test_unschedulable_pod_is_not_waited_for() -> None:
    unschedulable = created_at(pod("big-2", "", cpu="4"))
    assert unschedulable.is_unschedulable
    assert evicted_now(terminating(BIG), unschedulable, SMALL) == ["small-1"]


def test_load_balancer_wait_does_not_count_towards_timeout() -> None:
    assert evicted_now(BIG, SMALL, after_s=TIMEOUT_S + 5, load_balancer_wait_s=10.0) == []


def test_pod_with_invalid_requests_has_size_zero() -> None:
    assert get_pod_size(pod("odd-1", "a", cpu="many")) == 0


def test_pod_size_is_not_cached_by_name() -> None:
    pods = [pod("web-1", "a", cpu=str(cores)) for cores in (1, 2, 4, 1)]
    assert [get_pod_size(member) for member in pods] == [20, 22, 24, 20]


def small_first_command(method: str = "drift") -> Disruption:
    first = EvictionPriority(
        kind="ReplicaSet", namespace="shop", name="small", uid="uid-ReplicaSet-small"
    )
    return command(method, evict_first=(first,))


PRIORITY_POD = pod("small-1", "a", cpu="100m")
OTHER = pod("big-1", "b", cpu="4")
OWNER = ReplicaSet(metadata=ObjectMeta(name="small", namespace="shop", uid="uid-ReplicaSet-small"))
RECOVERY_TIMEOUT_S = Settings().timing.workload_recovery_timeout_s


def unschedulable_since(created_s: float) -> Pod:
    return created_at(pod("small-2", ""), created_s)


@pytest.mark.parametrize("method", ["drift", "consolidation"])
@pytest.mark.parametrize(
    ("owner_pods", "overrides", "is_blocked"),
    [
        pytest.param([PRIORITY_POD], {}, True, id="not asked yet"),
        pytest.param([PRIORITY_POD], {"rejected": PRIORITY_POD.uid}, True, id="held by a budget"),
        pytest.param([PRIORITY_POD], {"after_s": RECOVERY_TIMEOUT_S - 1}, True, id="for long"),
        pytest.param([PRIORITY_POD], {"after_s": RECOVERY_TIMEOUT_S}, False, id="for too long"),
        pytest.param([terminating(PRIORITY_POD)], {}, True, id="terminating"),
        pytest.param([], {}, False, id="gone without a replacement, like a completed Job"),
        pytest.param([unschedulable_since(0)], {}, True, id="replacement refused for a moment"),
        pytest.param(
            [unschedulable_since(0)], {"after_s": 20}, False, id="replacement fits nowhere"
        ),
        pytest.param(
            [PRIORITY_POD, unschedulable_since(0)],
            {"after_s": 20},
            False,
            id="and uses the budget up",
        ),
        pytest.param(
            [PRIORITY_POD, unschedulable_since(-9e5)], {}, True, id="an older sibling fits nowhere"
        ),
        pytest.param([pod("small-2", "c")], {}, False, id="replacement has a node"),
    ],
)
def test_other_pods_wait_for_priority_owner(
    method: str, owner_pods: list[Pod], overrides: dict[str, Any], *, is_blocked: bool
) -> None:
    evicted = evicted_now(
        OWNER, *owner_pods, OTHER, disruption=small_first_command(method), **overrides
    )
    assert evicted == ([] if is_blocked else ["big-1"])


def test_eviction_priority_overrides_size() -> None:
    assert evicted_now(OWNER, BIG, SMALL, disruption=small_first_command("consolidation")) == [
        "small-1"
    ]


@pytest.mark.parametrize(("replicas", "expected"), [(1, []), (0, ["big-1"])])
def test_stateful_set_replacement_is_awaited_only_if_desired(
    replicas: int, expected: list[str]
) -> None:
    disruption = small_first_command()
    first, moved = (
        tuple(builders.replace_fields(ref, kind="StatefulSet") for ref in refs)
        for refs in (disruption.status.evict_first, disruption.spec.moved)
    )
    disruption = builders.replace_fields(disruption, status__evict_first=first, spec__moved=moved)
    owner = builders.replace_fields(StatefulSet(metadata=OWNER.metadata), spec__replicas=replicas)
    assert evicted_now(owner, OTHER, disruption=disruption) == expected


@pytest.mark.parametrize(
    "disruption", [small_first_command(), command()], ids=["precedence", "size"]
)
def test_critical_pod_waits_for_workloads_on_other_nodes(disruption: Disruption) -> None:
    """Covers R19."""
    critical = pod("big-1", "b", cpu="4", spec={"priorityClassName": "system-cluster-critical"})
    assert evicted_now(OWNER, PRIORITY_POD, critical, disruption=disruption) == []
    assert evicted_now(OWNER, pod("small-2", "c"), critical, disruption=disruption) == ["big-1"]


def test_returning_critical_pod_does_not_release_workloads() -> None:
    critical = pod("dns-1", "b", spec={"priorityClassName": "system-cluster-critical"})
    assert evicted_now(OWNER, PRIORITY_POD, OTHER, critical, disruption=small_first_command()) == []
    assert evicted_now(BIG, SMALL, critical) == []


def test_drain_and_explain_name_the_priority_owner() -> None:
    [node_b, *others] = node("b", LARGE, is_cordoned=True, disruption="one", deleted_at=at(0))
    assert isinstance(node_b, Node)
    view, expected = (
        View.from_objects(node_b, *others, OWNER, PRIORITY_POD, OTHER, small_first_command()),
        "evicting the pods of ReplicaSet shop/small first",
    )
    plan = eviction_order.apply_eviction_order(
        view, node_b, DrainPlan(waiting=(OTHER,), to_evict=(OTHER,)), moment(1), None
    )
    assert expected in remaining_pod_verdicts(node_b, Method.TERMINATION, plan, 0.0)[0].message
    assert expected in str(
        eviction.build_drain_section(DisruptionContext(view, moment(1)), node_b).failures
    )
