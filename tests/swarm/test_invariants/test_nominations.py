"""The nomination invariants: cases that pass and cases that violate them."""

from collections.abc import Callable

import pytest

from tests.invariants.nominations import (
    NODE_CLAIM_FITS_ITS_PODS,
    NOMINATION_IS_FEASIBLE,
    NominationBatch,
    extract_nominations,
)
from tests.support.builders import moment
from tests.support.engine.states import spread
from tests.support.sim.nomination_harness import (
    AFFINITY_TO_LEADER,
    HOST_ANTI_AFFINITY,
    HOST_SPREAD,
    SMALL_TYPE,
    NominationHarness,
)
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DISRUPTIONS, MACHINES, NODES
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.steps.effects import AnyEffect, Create, Nominate
from unmoor.steps.step import Step

Case = Callable[[NominationHarness], None]


def fits_on_node(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("p")
    harness.nominate(p="node/a")


def fits_on_node_claim(harness: NominationHarness) -> None:
    harness.node_claim("m")
    harness.pod("p")
    harness.nominate("m", p="machine/m")


def fits_on_registered_node_claim(harness: NominationHarness) -> None:
    harness.node_claim("m")
    harness.launched("m", cpu="4")
    harness.node("m")
    harness.pod("p")
    harness.nominate(p="machine/m")


def affinity_in_any_nomination_order(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    harness.pod("leader")
    harness.nominate(follower="node/a", leader="node/a")


def affinity_to_pod_of_failed_node_claim(harness: NominationHarness) -> None:
    """Effects fail individually; the plan itself was valid."""
    harness.node_claim("m")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    harness.pod("leader")
    harness.nominate("m", failed=("n",), follower="machine/m", leader="machine/n")


def node_claim_with_a_choice_leaves_a_zone_to_the_one_without(harness: NominationHarness) -> None:
    harness.node("in-an-empty-zone")
    harness.node_claim("anywhere", zones=("test-zone-1", "test-zone-2"))
    harness.node_claim("fixed")
    for name in "pq":
        harness.pod(name, app="web", topologySpreadConstraints=[spread(names.ZONE)])
    harness.nominate(p="machine/anywhere", q="machine/fixed")


def launched_node_claim_fits_its_pods(harness: NominationHarness) -> None:
    harness.node_claim("m")
    harness.pod("p", cpu="3")
    harness.nominate("m", p="machine/m")
    harness.launched("m", cpu="4")


def small_node_claim_was_not_created_for_the_pod(harness: NominationHarness) -> None:
    harness.node_claim("m")
    harness.pod("p", cpu="3")
    harness.nominate(p="machine/m")
    harness.launched("m", cpu="2")


def daemon_set_added_during_launch(harness: NominationHarness) -> None:
    """The DaemonSet needs capacity that unmoor could not have known about."""
    harness.pod("p", cpu="1500m")
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    harness.daemon_set("d", cpu="1")
    harness.launched("m", cpu="2")


def node_got_pods_before_launch_was_recorded(harness: NominationHarness) -> None:
    harness.pod("p", cpu="1500m")
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    harness.node("m", cpu="2")
    harness.pod("q", on="m")
    harness.launched("m", cpu="2")


def cordon_for_command(harness: NominationHarness, phase: str, writer: str = "unmoor-a") -> None:
    """Cordon node a for a command in this phase."""
    spec = {"method": "consolidation", "nodes": [{"name": "a", "uid": "u"}]}
    ref = DISRUPTIONS.ref("c")
    harness.server.create(ref, {"metadata": {"name": "c"}, "spec": spec})
    harness.server.patch(ref, {"status": {"phase": phase}}, subresource="status")
    harness.writer = "" if writer == "a user" else writer
    metadata = {"annotations": {names.DISRUPTION: "c"}}
    harness.server.patch(NODES.ref("a"), {"metadata": metadata, "spec": {"unschedulable": True}})
    harness.writer = ""


def cordoned_by_unvalidated_command(harness: NominationHarness) -> None:
    harness.node("a")
    cordon_for_command(harness, "Pending")
    harness.pod("p")
    harness.nominate(p="node/a")


PASSING_CASES = [
    cordoned_by_unvalidated_command,
    node_got_pods_before_launch_was_recorded,
    daemon_set_added_during_launch,
    fits_on_node,
    fits_on_node_claim,
    fits_on_registered_node_claim,
    affinity_in_any_nomination_order,
    affinity_to_pod_of_failed_node_claim,
    node_claim_with_a_choice_leaves_a_zone_to_the_one_without,
    launched_node_claim_fits_its_pods,
    small_node_claim_was_not_created_for_the_pod,
]


@pytest.mark.parametrize("case", PASSING_CASES)
def test_feasible_nomination_is_not_reported(case: Case) -> None:
    harness = NominationHarness()
    case(harness)

    assert harness.violations == []


# Violations.


def insufficient_cpu(harness: NominationHarness) -> None:
    harness.node("a", cpu="500m")
    harness.pod("p")
    harness.nominate(p="node/a")


def insufficient_cpu_for_both(harness: NominationHarness) -> None:
    harness.node("a", cpu="1500m")
    harness.pod("p")
    harness.pod("q", cpu="900m")
    harness.nominate(p="node/a", q="node/a")


def missing_target(harness: NominationHarness) -> None:
    harness.pod("p")
    harness.nominate(p="node/a")


def cordoned_by_validated_command(harness: NominationHarness) -> None:
    harness.node("a")
    cordon_for_command(harness, "Launching")
    harness.pod("p")
    harness.nominate(p="node/a")


def cordoned_by_user(harness: NominationHarness) -> None:
    """No command removes a user's cordon."""
    harness.node("a")
    cordon_for_command(harness, "Pending", writer="a user")
    harness.pod("p")
    harness.nominate(p="node/a")


def untolerated_taint(harness: NominationHarness) -> None:
    harness.node("a", taints=[{"key": "dedicated", "value": "db", "effect": "NoSchedule"}])
    harness.pod("p")
    harness.nominate(p="node/a")


def unmatched_selector(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("p", nodeSelector={"disk": "ssd"})
    harness.nominate(p="node/a")


def host_port_conflict(harness: NominationHarness) -> None:
    harness.node("a")
    ports = [{"containerPort": 80, "hostPort": 80}]
    harness.pod("q", on="a", ports=ports)
    harness.pod("p", ports=ports)
    harness.nominate(p="node/a")


def existing_pod_anti_affinity(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("q", on="a", app="web", **HOST_ANTI_AFFINITY)
    harness.pod("p", app="web")
    harness.nominate(p="node/a")


def add_spread_pods(harness: NominationHarness) -> None:
    harness.node("a")
    harness.pod("q", on="a", app="web")
    harness.pod("p", app="web", **HOST_SPREAD)


def spread_violation(harness: NominationHarness) -> None:
    harness.node("b")
    add_spread_pods(harness)
    harness.nominate(p="node/a")


def node_claim_types_too_small(harness: NominationHarness) -> None:
    harness.node_claim("m", SMALL_TYPE)
    harness.pod("p", cpu="3")
    harness.nominate("m", p="machine/m")


def insufficient_cpu_with_daemon_set(harness: NominationHarness) -> None:
    """The DaemonSet has existed for a long time."""
    harness.daemon_set("d", cpu="1")
    harness.pod("p", cpu="1500m")
    harness.node_claim("m")
    harness.nominate("m", p="machine/m")
    harness.launched("m", cpu="2")


def affinity_to_unnominated_pod(harness: NominationHarness) -> None:
    """As when a planned Machine is not created."""
    harness.node("a")
    harness.pod("leader")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    harness.nominate(follower="node/a")


def affinity_to_failed_node_claim_elsewhere(harness: NominationHarness) -> None:
    """The Machine was not created, and would not have satisfied the affinity anyway."""
    harness.node("a")
    harness.pod("follower", **AFFINITY_TO_LEADER)
    harness.pod("leader")
    harness.nominate(failed=("n",), follower="node/a", leader="machine/n")


def launched_node_claim_too_small(harness: NominationHarness) -> None:
    harness.node_claim("m")
    harness.pod("p", cpu="3")
    harness.nominate("m", p="machine/m")
    harness.launched("m", cpu="2")


VIOLATIONS: dict[Case, tuple[str, str]] = {
    insufficient_cpu: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: insufficient cpu (",
    ),
    insufficient_cpu_for_both: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod q was nominated to node/a: insufficient cpu (",
    ),
    missing_target: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: the target does not exist",
    ),
    cordoned_by_validated_command: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: unschedulable (",
    ),
    cordoned_by_user: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: unschedulable (",
    ),
    untolerated_taint: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: no toleration for dedicated",
    ),
    unmatched_selector: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: node selector disk",
    ),
    host_port_conflict: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: host port ",
    ),
    existing_pod_anti_affinity: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: pod anti-affinity",
    ),
    spread_violation: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to node/a: topology spread ",
    ),
    node_claim_types_too_small: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod p was nominated to machine/m: no instance type is large enough",
    ),
    affinity_to_unnominated_pod: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod follower was nominated to node/a: pod affinity ",
    ),
    affinity_to_failed_node_claim_elsewhere: (
        NOMINATION_IS_FEASIBLE,
        "unmoor-a: pod follower was nominated to node/a: pod affinity ",
    ),
    insufficient_cpu_with_daemon_set: (
        NODE_CLAIM_FITS_ITS_PODS,
        "machine m was created for pod p: insufficient cpu (",
    ),
    launched_node_claim_too_small: (
        NODE_CLAIM_FITS_ITS_PODS,
        "machine m was created for pod p: insufficient cpu (",
    ),
}


@pytest.mark.parametrize("case", VIOLATIONS)
def test_infeasible_nomination_is_reported(case: Case) -> None:
    harness = NominationHarness()
    case(harness)
    invariant, prefix = VIOLATIONS[case]

    [(violated, message)] = harness.violations
    assert violated == invariant
    assert message.startswith(prefix)


# Extracting nominations from a step record.

CREATE = Create(ref=MACHINES.ref("m"), body={"metadata": {"name": "m"}})
NOMINATE = Nominate(nominations={"machine/m": (("default", "p"),)})
LOST_RESPONSE = Problem(ProblemKind.UNKNOWN, "no response")


@pytest.mark.parametrize(
    ("outcomes", "created", "failed"),
    [
        pytest.param([(CREATE, None), (NOMINATE, None)], {"m"}, {}, id="created"),
        pytest.param(
            [(NOMINATE, None), (CREATE, LOST_RESPONSE)], set(), {"m": CREATE.body}, id="lost"
        ),
        pytest.param([(NOMINATE, None)], set(), {}, id="nothing to create"),
    ],
)
def test_nominations_are_extracted_from_a_step(
    outcomes: list[tuple[AnyEffect, Problem | None]], created: set[str], failed: dict[str, JSON]
) -> None:
    assert extract_nominations("unmoor-a", record(outcomes)) == NominationBatch(
        "unmoor-a", moment().mono, NOMINATE.nominations, frozenset(created), failed
    )


def test_step_without_nominate_effect_has_no_nominations() -> None:
    assert extract_nominations("unmoor-a", record([(CREATE, None)])) is None


def record(outcomes: list[tuple[AnyEffect, Problem | None]]) -> StepRecord:
    return StepRecord(
        reconciler="provisioning",
        key="all",
        moment=moment(),
        version=1,
        step=Step(),
        outcomes=tuple(EffectOutcome(effect, problem) for effect, problem in outcomes),
    )


@pytest.mark.parametrize("is_unlimited", [True, False])
def test_a_node_claim_without_an_instance_adds_no_zone_during_a_shortage(is_unlimited):
    harness = NominationHarness(has_unlimited_capacity=is_unlimited)
    harness.node_claim("elsewhere", zones=("test-zone-2",))
    harness.node_claim("m")
    harness.launched("m", cpu="4")
    harness.server.patch(MACHINES.ref("m"), {"metadata": {"labels": {names.ZONE: "test-zone-1"}}})
    for name in "pq":
        harness.pod(name, app="web", topologySpreadConstraints=[spread(names.ZONE)])
    harness.nominate(p="machine/m", q="machine/m")

    assert bool(harness.violations) is is_unlimited
