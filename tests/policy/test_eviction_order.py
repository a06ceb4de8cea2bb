"""Small pods wait until the larger ones of their command have a node, and not for ever."""

from __future__ import annotations

from typing import Any

import pytest

from tests import builders
from tests.builders import at, moment
from tests.policy.underused import LARGE, node, pod
from unmoor.lifecycle import conditions, drain_report
from unmoor.lifecycle.explaining import eviction
from unmoor.model.base import Object, ObjectMeta
from unmoor.model.disruption import Disruption, DisruptionPhase, MovedOwner, Precedence
from unmoor.model.disruption_budget import PodDisruptionBudget
from unmoor.model.node import Node
from unmoor.model.observation import Answer, Asked, Problem, ProblemKind
from unmoor.model.pod import Pod
from unmoor.model.selector import LabelSelector
from unmoor.model.settings import Settings
from unmoor.model.snapshot import View
from unmoor.model.workload import ReplicaSet, StatefulSet
from unmoor.policy import eviction_order
from unmoor.policy.binding import NODES_IN_ORDER_MAX, size_of
from unmoor.policy.drain import Plan
from unmoor.policy.look import Look
from unmoor.policy.verdict import Method
from unmoor.runtime.reconcilers import later_nodes_of_command

BIG = pod("big-1", "a", cpu="4")
SMALL = pod("small-1", "b", cpu="100m")
PATIENCE_S = 60.0


def command(method: str = "consolidation", **status: Any) -> Disruption:
    """It deletes both nodes, and moves two owners."""
    given: dict[str, Any] = {"phase": DisruptionPhase.DELETING, "phase_since": at(0)} | status
    made = builders.disruption(name="one", nodes=("a", "b"), method=method, **given)
    moved = tuple(
        MovedOwner(
            kind="ReplicaSet", namespace="shop", name=name, uid=f"uid-ReplicaSet-{name}", ready=1
        )
        for name in ("big", "small")
    )
    return builders.changed(made, spec__moved=moved)


def going() -> list[Object]:
    return [
        one
        for name in "ab"
        for one in node(name, LARGE, is_cordoned=True, disruption="one", deleted_at=at(0))
    ]


def whose_turn(
    *objects: Object,
    of: Disruption | None = None,
    refused: str = "",
    after_s: float = 1.0,
    **settings: Any,
) -> list[str]:
    """Of the pods of node ``b``; ``refused``: the uid of a pod that a budget holds."""
    problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "held")
    answers: dict[tuple[Asked, str], Answer[Any]] = {}
    if refused:
        answers[Asked.EVICTION, refused] = Answer(moment(), problem=problem)
    view = View.of(
        *going(), *objects, of or command(), settings=Settings(**settings), answers=answers
    )
    there = view.node("b")
    assert there is not None
    turn = view.pods_on("b")
    plan = Plan(waiting=turn, turn=turn)
    return [
        one.name for one in eviction_order.in_turn(view, there, plan, moment(after_s), None).turn
    ]


def born(of: Pod, at_s: float = 0.0) -> Pod:
    return builders.changed(of, metadata__creation_timestamp=at(at_s))


def ready(of: Pod) -> Pod:
    return builders.changed(of, status__conditions=(conditions.true("Ready"),))


def budget(allowed: int) -> PodDisruptionBudget:
    made = PodDisruptionBudget(metadata=ObjectMeta(name="all", namespace="shop"))
    return builders.changed(
        made, spec__selector=LabelSelector(), status__disruptions_allowed=allowed
    )


def leaving(of: Pod) -> Pod:
    return builders.changed(of, metadata__deletion_timestamp=at(30))


def coming(of: Pod, name: str, on: str = "", **said: Any) -> Pod:
    found = pod(name, on, cpu=str(of.spec.containers[0].resources.requests["cpu"]), **said)
    return found if said or on else builders.changed(found, status__conditions=())


def test_a_small_pod_waits_until_the_large_one_of_another_node_is_asked() -> None:
    assert whose_turn(BIG, SMALL) == []
    assert whose_turn(SMALL) == ["small-1"]


def test_it_waits_until_the_large_one_has_a_node_again() -> None:
    assert whose_turn(leaving(BIG), SMALL) == []
    assert whose_turn(leaving(BIG), coming(BIG, "big-2"), SMALL) == []
    assert whose_turn(coming(BIG, "big-2"), SMALL) == []
    assert whose_turn(leaving(BIG), coming(BIG, "big-2", on="c"), SMALL) == ["small-1"]


def test_the_largest_are_asked_together_and_so_are_the_small_ones_of_a_node() -> None:
    assert whose_turn(BIG, pod("other-1", "b", cpu="5"), SMALL) == ["other-1"]
    assert whose_turn(pod("tiny-1", "b", cpu="400m"), SMALL) == ["small-1", "tiny-1"]


EQUAL = pod("big-1", "a", cpu="400m")


@pytest.mark.parametrize(
    ("earlier", "given", "is_held"),
    [
        pytest.param([EQUAL], {}, True, id="not asked yet"),
        pytest.param([leaving(EQUAL)], {}, False, id="terminating"),
        pytest.param([EQUAL], {"refused": EQUAL.uid}, False, id="refused by no budget"),
        pytest.param([EQUAL, budget(0)], {"refused": EQUAL.uid}, False, id="held by a budget"),
        pytest.param([EQUAL, budget(1)], {"refused": EQUAL.uid}, True, id="its budget recovered"),
        pytest.param([EQUAL], {"after_s": PATIENCE_S}, False, id="for too long"),
        pytest.param([pod("big-1", "a", cpu="400m", owners=[])], {}, False, id="naked"),
        pytest.param(
            [pod("big-1", "a", cpu="400m", spec={"tolerations": [{"operator": "Exists"}]})],
            {},
            False,
            id="may return",
        ),
    ],
)
def test_equal_pods_are_asked_node_by_node(
    earlier: list[Object], given: dict[str, Any], *, is_held: bool
) -> None:
    assert whose_turn(*earlier, SMALL, **given) == ([] if is_held else ["small-1"])


@pytest.mark.parametrize(("more", "turn"), [(-2, []), (-1, ["small-1"])])
def test_in_a_large_command_equal_pods_are_asked_at_once(more: int, turn: list[str]) -> None:
    names = ("a", "b", *map(str, range(NODES_IN_ORDER_MAX + more)))
    of = builders.changed(command(), spec__nodes=builders.disruption(nodes=names).spec.nodes)
    assert whose_turn(EQUAL, SMALL, of=of) == turn


def test_a_later_node_is_looked_at_when_an_earlier_one_has_asked() -> None:
    view = View.of(*going(), EQUAL, SMALL, command())
    assert list(later_nodes_of_command(view, EQUAL, leaving(EQUAL))) == ["b"]
    assert list(later_nodes_of_command(view, SMALL, leaving(SMALL))) == []
    assert list(later_nodes_of_command(view, leaving(EQUAL), leaving(EQUAL))) == []


def test_a_pod_that_has_come_back_is_not_waited_for() -> None:
    tolerant = pod("big-1", "a", cpu="4", spec={"tolerations": [{"operator": "Exists"}]})
    assert whose_turn(tolerant, SMALL) == []
    assert whose_turn(born(tolerant), SMALL) == ["small-1"]


def test_a_naked_pod_is_not_waited_for() -> None:
    assert whose_turn(pod("big-1", "a", cpu="4", owners=[]), SMALL) == ["small-1"]


@pytest.mark.parametrize(("after_s", "turn"), [(1, []), (20, ["small-1"])])
def test_a_pod_that_waits_for_its_new_claim_keeps_its_turn(after_s: float, turn: list[str]) -> None:
    volumes = [{"name": "data", "ephemeral": {"volumeClaimTemplate": {"spec": {}}}}]
    waiting = born(pod("big-2", "", cpu="4", spec={"volumes": volumes}))
    assert whose_turn(leaving(BIG), waiting, SMALL, after_s=after_s) == turn


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
def test_a_sibling_that_was_pending_before_is_not_taken_for_the_successor(kind: str) -> None:
    owner, of = as_stateful(1, ready=1) if kind == "StatefulSet" else (OWNER, command())
    assert whose_turn(owner, leaving(BIG), pod("big-2", "", cpu="4"), SMALL, of=of) == []


@pytest.mark.parametrize(
    ("replicas", "others", "turn"),
    [
        pytest.param(1, [], [], id="about to be made"),
        pytest.param(0, [], ["small-1"], id="scaled down"),
        pytest.param(2, [pod("big-0", "c")], ["small-1"], id="waits for a sibling to be ready"),
        pytest.param(2, [ready(pod("big-0", "c"))], [], id="has a larger sibling"),
        pytest.param(2, [ready(pod("big-0", "c", "100m"))], ["small-1"], id="is no larger"),
        pytest.param(2, [ready(leaving(pod("big-0", "c")))], ["small-1"], id="one terminates"),
    ],
)
def test_the_moment_between_two_pods_of_a_stateful_set(
    replicas: int, others: list[Pod], turn: list[str]
) -> None:
    owner, of = as_stateful(replicas)
    assert whose_turn(owner, *others, SMALL, of=of) == turn


def test_a_stateful_pod_that_is_never_made_holds_nobody_for_long() -> None:
    owner, of = as_stateful(1)
    done = Precedence(kind="ReplicaSet", namespace="shop", name="done", uid="done")
    of = builders.changed(of, status__evict_first=(done,))
    assert whose_turn(owner, SMALL, of=of) == []
    assert whose_turn(owner, SMALL, of=of, after_s=PATIENCE_S) == ["small-1"]


def as_stateful(replicas: int, ready: int = 2) -> tuple[Object, Disruption]:
    """``big`` as a StatefulSet that had so many ready pods, and the command."""
    meta = ObjectMeta(name="big", namespace="shop", uid="uid-ReplicaSet-big")
    big, small = command().spec.moved
    moved = (builders.changed(big, kind="StatefulSet", ready=ready), small)
    owner = builders.changed(StatefulSet(metadata=meta), spec__replicas=replicas)
    return owner, builders.changed(command(), spec__moved=moved)


def test_who_may_go_to_some_nodes_only_comes_before_an_equal() -> None:
    choosy = pod("choosy-1", "a", cpu="4", spec={"nodeSelector": {"disk": "fast"}})
    assert whose_turn(choosy, pod("other-1", "b", cpu="4")) == []


@pytest.mark.parametrize(
    "given",
    [
        {"refused": BIG.uid},
        {"after_s": PATIENCE_S},
        {"of": command(phase=DisruptionPhase.PENDING)},
        {"of": command(method="drift")},
        {"of": command(phase_since=at(3600))},
        {"of": command(phase_since=None)},
    ],
)
def test_nobody_waits(given: dict[str, Any]) -> None:
    """For who is held by a budget, after a while, or where it is not consolidation that deletes."""
    assert whose_turn(BIG, SMALL, **given) == ["small-1"]


def test_who_fits_nowhere_is_not_waited_for() -> None:
    homeless = born(pod("big-2", "", cpu="4"))
    assert homeless.is_unschedulable
    assert whose_turn(leaving(BIG), homeless, SMALL) == ["small-1"]


def test_the_time_for_load_balancers_is_not_counted() -> None:
    assert whose_turn(BIG, SMALL, after_s=PATIENCE_S + 5, load_balancer_wait_s=10.0) == []


def test_who_cannot_be_read_is_taken_for_small() -> None:
    assert size_of(pod("odd-1", "a", cpu="many")) == 0


def test_pods_of_one_name_have_each_their_own_size() -> None:
    pods = [pod("web-1", "a", cpu=str(cores)) for cores in (1, 2, 4, 1)]
    assert [size_of(one) for one in pods] == [20, 22, 24, 20]


def small_first(method: str = "drift") -> Disruption:
    first = Precedence(
        kind="ReplicaSet", namespace="shop", name="small", uid="uid-ReplicaSet-small"
    )
    return command(method, evict_first=(first,))


CHOOSY = pod("small-1", "a", cpu="100m")
OTHER = pod("big-1", "b", cpu="4")
OWNER = ReplicaSet(metadata=ObjectMeta(name="small", namespace="shop", uid="uid-ReplicaSet-small"))
NEVER_S = Settings().cadence.moved_pods_limit_s


def refused_at(born_s: float) -> Pod:
    return born(pod("small-2", ""), born_s)


@pytest.mark.parametrize("method", ["drift", "consolidation"])
@pytest.mark.parametrize(
    ("theirs", "given", "is_held"),
    [
        pytest.param([CHOOSY], {}, True, id="not asked yet"),
        pytest.param([CHOOSY], {"refused": CHOOSY.uid}, True, id="held by a budget"),
        pytest.param([CHOOSY], {"after_s": NEVER_S - 1}, True, id="for long"),
        pytest.param([CHOOSY], {"after_s": NEVER_S}, False, id="for too long"),
        pytest.param([leaving(CHOOSY)], {}, True, id="terminating"),
        pytest.param([], {}, False, id="gone without a successor, as a Job's that completed"),
        pytest.param([refused_at(0)], {}, True, id="successor refused for a moment"),
        pytest.param([refused_at(0)], {"after_s": 20}, False, id="successor fits nowhere"),
        pytest.param([CHOOSY, refused_at(0)], {"after_s": 20}, False, id="and uses the budget up"),
        pytest.param([CHOOSY, refused_at(-9e5)], {}, True, id="an older sibling fits nowhere"),
        pytest.param([pod("small-2", "c")], {}, False, id="successor has a node"),
    ],
)
def test_others_wait_for_an_owner_with_precedence(
    method: str, theirs: list[Pod], given: dict[str, Any], *, is_held: bool
) -> None:
    turn = whose_turn(OWNER, *theirs, OTHER, of=small_first(method), **given)
    assert turn == ([] if is_held else ["big-1"])


def test_precedence_comes_before_size() -> None:
    assert whose_turn(OWNER, BIG, SMALL, of=small_first("consolidation")) == ["small-1"]


@pytest.mark.parametrize(("replicas", "turn"), [(1, []), (0, ["big-1"])])
def test_the_successor_of_a_stateful_pod_is_awaited_if_it_is_wanted(
    replicas: int, turn: list[str]
) -> None:
    of = small_first()
    first, moved = (
        tuple(builders.changed(one, kind="StatefulSet") for one in some)
        for some in (of.status.evict_first, of.spec.moved)
    )
    of = builders.changed(of, status__evict_first=first, spec__moved=moved)
    owner = builders.changed(StatefulSet(metadata=OWNER.metadata), spec__replicas=replicas)
    assert whose_turn(owner, OTHER, of=of) == turn


@pytest.mark.parametrize("of", [small_first(), command()], ids=["precedence", "size"])
def test_r19_a_critical_pod_waits_for_the_workloads_of_other_nodes(of: Disruption) -> None:
    critical = pod("big-1", "b", cpu="4", spec={"priorityClassName": "system-cluster-critical"})
    assert whose_turn(OWNER, CHOOSY, critical, of=of) == []
    assert whose_turn(OWNER, pod("small-2", "c"), critical, of=of) == ["big-1"]


def test_a_critical_pod_that_returns_does_not_take_the_workloads_along() -> None:
    critical = pod("dns-1", "b", spec={"priorityClassName": "system-cluster-critical"})
    assert whose_turn(OWNER, CHOOSY, OTHER, critical, of=small_first()) == []
    assert whose_turn(BIG, SMALL, critical) == []


def test_a_drain_and_explain_say_who_is_waited_for() -> None:
    [there, *rest] = node("b", LARGE, is_cordoned=True, disruption="one", deleted_at=at(0))
    assert isinstance(there, Node)
    view, words = View.of(there, *rest, OWNER, CHOOSY, OTHER, small_first()), "shop/small go first"
    plan = eviction_order.in_turn(
        view, there, Plan(waiting=(OTHER,), turn=(OTHER,)), moment(1), None
    )
    assert words in drain_report.left(there, Method.TERMINATION, plan)[0].message
    assert words in str(eviction.of_drain(Look(view, moment(1)), there).refusals)
