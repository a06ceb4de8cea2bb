"""A second Machine for a pod is a violation if the first was known to fit it.

Each exemption has a case in which it applies and a similar one in which it does not.
"""

from collections.abc import Callable
from typing import Any

import pytest

from tests.invariants.nominations import ONE_NODE_CLAIM_PER_POD
from tests.support.engine.states import spread
from tests.support.sim.nomination_harness import DEFAULT_TYPE, SMALL_TYPE, NominationHarness
from unmoor.model import names
from unmoor.model.kinds import MACHINES

SPREAD: dict[str, Any] = {"topologySpreadConstraints": [spread(names.ZONE)]}

Case = Callable[[NominationHarness], None]


def nominate_twice(
    harness: NominationHarness,
    *,
    between: Callable[[], object] = lambda: None,
    is_created: bool = True,
    first_is_ready: bool = False,
    **constraints: Any,
) -> None:
    """Nominate one pod to a new Machine, then to a second one."""
    harness.pod("p", **constraints)
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    if first_is_ready:
        harness.launched("m", cpu="4")
        harness.node("m")
    advance_time(harness)
    between()
    if is_created:
        harness.node_claim("n")
    harness.nominate_now(*(["n"] if is_created else []), p="machine/n")


def advance_time(harness: NominationHarness) -> None:
    harness.time_s += 100.0


def fill_first_node(harness: NominationHarness) -> None:
    harness.pod("q", cpu="3500m", on="m")
    advance_time(harness)


def first_is_deleted(harness: NominationHarness) -> None:
    nominate_twice(harness, between=lambda: harness.server.delete(MACHINES.ref("m")))


def first_is_recreated_with_same_name(harness: NominationHarness) -> None:
    harness.pod("p")
    harness.pod("q")
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    harness.server.delete(MACHINES.ref("m"))
    harness.node_claim("m")
    harness.node_claim("n")
    harness.nominate("m", "n", q="machine/m", p="machine/n")


def pod_just_bound_to_first(harness: NominationHarness) -> None:
    nominate_twice(harness, between=lambda: harness.pod("q", on="m"), first_is_ready=True)


def first_is_full(harness: NominationHarness) -> None:
    nominate_twice(harness, between=lambda: fill_first_node(harness), first_is_ready=True)


def nominate_other_pod_to_first(harness: NominationHarness, cpu: str) -> None:
    """Initialize the first Machine and nominate another pod of this size to it."""

    def initialize() -> None:
        conditions = [{"type": "MachineInitialized", "status": "True"}]
        ref = MACHINES.ref("m")
        harness.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")
        advance_time(harness)

    harness.pod("p")
    harness.pod("q", cpu=cpu)
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    harness.launched("m", cpu="4")
    harness.node("m")
    initialize()
    harness.node_claim("n")
    harness.nominate_now("n", q="node/m", p="machine/n")


def initialized_first_is_taken_by_others(harness: NominationHarness) -> None:
    nominate_other_pod_to_first(harness, cpu="3500m")


def daemon_set_just_added(harness: NominationHarness) -> None:
    nominate_twice(harness, between=lambda: harness.daemon_set("d"))


def first_just_created_by_other_process(harness: NominationHarness) -> None:
    harness.pod("p")
    harness.time_s += 100.0
    harness.node_claim("m", writer="unmoor-b")
    harness.nominate_now("m", p="machine/m", writer="unmoor-b")
    harness.node_claim("n")
    harness.nominate_now("n", p="machine/n")


def constrained_pod_and_node_just_added(harness: NominationHarness) -> None:
    nominate_twice(harness, between=lambda: harness.node("a", cpu="500m"), **SPREAD)


def first_is_needed_by_its_intended_pods(harness: NominationHarness) -> None:
    """The intended pods have priority, however small they are."""
    harness.pod("q")
    harness.pod("p", cpu="2")
    harness.node_claim("m")
    harness.nominate("m", q="machine/m")
    harness.nominate(q="machine/m", p="machine/m")
    harness.launched("m", cpu="2500m")
    advance_time(harness)
    harness.node_claim("n")
    harness.nominate("n", q="machine/m", p="machine/n")


def pod_ran_elsewhere_in_between(harness: NominationHarness) -> None:
    """The pod gave up its nomination when it was bound to another node."""
    harness.node("a", cpu="2")
    harness.pod("p")
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    advance_time(harness)
    harness.bind("p", "a")
    advance_time(harness)
    harness.start_node_deletion("a")
    advance_time(harness)
    harness.node_claim("n")
    harness.nominate_now("n", p="machine/n")


def constrained_pod_and_matching_pod_just_bound(harness: NominationHarness) -> None:
    harness.node("a")
    nominate_twice(harness, between=lambda: harness.pod("q", on="a", app="web"), **SPREAD)


def first_target_was_a_node(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("p")
    harness.nominate(p="node/a")
    harness.node_claim("n")
    harness.nominate("n", p="machine/n")


def second_node_claim_already_existed(harness: NominationHarness) -> None:
    harness.node_claim("n")
    nominate_twice(harness, is_created=False)


def first_creation_is_unconfirmed(harness: NominationHarness) -> None:
    harness.pod("p")
    harness.node_claim("m")
    harness.nominate(failed=("m",), p="machine/m")
    harness.node_claim("n")
    harness.nominate("n", p="machine/n")


EXEMPT_CASES = [
    first_is_deleted,
    first_is_recreated_with_same_name,
    pod_just_bound_to_first,
    first_is_full,
    initialized_first_is_taken_by_others,
    daemon_set_just_added,
    first_just_created_by_other_process,
    constrained_pod_and_node_just_added,
    first_is_needed_by_its_intended_pods,
    pod_ran_elsewhere_in_between,
    constrained_pod_and_matching_pod_just_bound,
    first_target_was_a_node,
    second_node_claim_already_existed,
    first_creation_is_unconfirmed,
]


@pytest.mark.parametrize("case", EXEMPT_CASES)
def test_second_node_claim_is_allowed_if_the_first_may_not_fit(case: Case) -> None:
    harness = NominationHarness()
    case(harness)

    assert harness.violations == []


def twice_with_unrelated_changes(harness: NominationHarness) -> None:
    harness.node("a", cpu="500m")
    harness.pod("q", cpu="100m")
    nominate_twice(harness, between=lambda: harness.pod("r", on="a", cpu="100m"))


def twice_with_first_ready(harness: NominationHarness) -> None:
    nominate_twice(harness, first_is_ready=True)


def twice_for_constrained_pod(harness: NominationHarness) -> None:
    nominate_twice(harness, **SPREAD)


def twice_for_constrained_pod_with_unrelated_pod(harness: NominationHarness) -> None:
    harness.node("a", cpu="500m")
    nominate_twice(harness, between=lambda: harness.pod("q", on="a", cpu="100m"), **SPREAD)


def twice_after_larger_pod_displaces_it(harness: NominationHarness) -> None:
    """Both pods were nominated to it, and then the cloud chose the smaller type."""
    harness.pod("p")
    harness.node_claim("m", DEFAULT_TYPE, SMALL_TYPE)
    harness.nominate("m", p="machine/m")
    harness.pod("q", cpu="1500m")
    harness.nominate(p="machine/m", q="machine/m")
    harness.launched("m", cpu="2")
    advance_time(harness)
    harness.node_claim("n")
    harness.nominate("n", p="machine/n", q="machine/m")


def twice_with_unrelated_node_claim_of_other_process(harness: NominationHarness) -> None:
    """Another process has just created a Machine for a different pod."""
    harness.pod("q")
    nominate_twice(harness, between=lambda: harness.node_claim("o", writer="unmoor-b"))


MESSAGE = "unmoor-a: pod p got machine/n although machine/m was in flight for it"
VIOLATING_CASES = [
    nominate_twice,
    twice_with_unrelated_changes,
    twice_with_first_ready,
    twice_for_constrained_pod,
    twice_for_constrained_pod_with_unrelated_pod,
    twice_after_larger_pod_displaces_it,
    twice_with_unrelated_node_claim_of_other_process,
]


@pytest.mark.parametrize("case", VIOLATING_CASES)
def test_second_node_claim_is_reported_if_the_first_fits(case: Case) -> None:
    harness = NominationHarness()
    case(harness)

    assert harness.violations == [(ONE_NODE_CLAIM_PER_POD, MESSAGE)]


def test_limited_capacity_excuses_second_node_claim_for_constrained_pod() -> None:
    """Before its launch, the first Machine may be unable to get the zone that the pod needs."""
    harness = NominationHarness(has_unlimited_capacity=False)
    nominate_twice(harness, **SPREAD)

    assert harness.violations == []


@pytest.mark.parametrize("constraints", [{}, SPREAD], ids=["any pod", "constrained pod"])
def test_limited_capacity_is_no_excuse_once_the_first_is_launched(
    constraints: dict[str, Any],
) -> None:
    harness = NominationHarness(has_unlimited_capacity=False)
    nominate_twice(harness, first_is_ready=True, **constraints)

    assert harness.violations == [(ONE_NODE_CLAIM_PER_POD, MESSAGE)]


def test_limited_capacity_is_no_excuse_for_unconstrained_pod() -> None:
    harness = NominationHarness(has_unlimited_capacity=False)
    nominate_twice(harness)

    assert harness.violations == [(ONE_NODE_CLAIM_PER_POD, MESSAGE)]
