"""Every wait or rejection has an event, whose message stays constant."""

import ast
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support import builders
from tests.support.builders import (
    disruption,
    instance,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle.drain import volume_attachment, volume_claim
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import DISRUPTION, GARBAGE_COLLECTION, MACHINE, TERMINATION
from tests.support.lifecycle.workload_recovery import recovering_env
from unmoor import lifecycle
from unmoor.lifecycle.disruption import cleanup
from unmoor.lifecycle.node_claim import garbage_collection
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Observe, Terminate

LOST = Problem(ProblemKind.UNKNOWN, "timeout")
ELSEWHERE = {names.NODE_POOL: "lost"}
Scenario = Callable[[], tuple[FakeEnvironment, FakeReconciler]]


def deleted_node_env(
    *others: Object, base: Node = node(), settings: Settings = Settings()
) -> FakeEnvironment:
    deleting = builders.replace_fields(base, metadata__deletion_timestamp=builders.NOW)
    return FakeEnvironment(deleting, *others, instances=[instance()], settings=settings)


def load_balancer() -> tuple[FakeEnvironment, FakeReconciler]:
    settings = Settings(load_balancer_wait_s=60)
    return deleted_node_env(node_claim(), pod(), settings=settings), TERMINATION


def recent_cordon() -> tuple[FakeEnvironment, FakeReconciler]:
    return deleted_node_env(node_claim()), TERMINATION


def volumes() -> tuple[FakeEnvironment, FakeReconciler]:
    return deleted_node_env(
        node_claim(), volume_attachment("data"), volume_claim("data")
    ), TERMINATION


def node_termination_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = deleted_node_env(node_claim())
    env.fails = lambda effect: isinstance(effect, Terminate)
    return env, TERMINATION


def node_claim_termination_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(node_claim(deleted_at=builders.NOW, node_name=""), instances=[instance()])
    env.termination_problem = Problem(ProblemKind.FORBIDDEN, "no")
    return env, MACHINE


def orphan_termination_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(instances=[instance()])
    env.termination_problem = Problem(ProblemKind.FORBIDDEN, "no")
    return env, GARBAGE_COLLECTION


def unmanaged_node() -> tuple[FakeEnvironment, FakeReconciler]:
    return deleted_node_env(node_claim(is_ours=False), base=node(is_ours=False)), TERMINATION


def node_claim_unknown() -> tuple[FakeEnvironment, FakeReconciler]:
    return deleted_node_env(base=node(provider_id="aws:///z/i-1")), TERMINATION


def unmanaged_node_claim() -> tuple[FakeEnvironment, FakeReconciler]:
    return FakeEnvironment(node_claim(is_ours=False, deleted_at=builders.NOW)), MACHINE


def node_claim_in_other_cloud() -> tuple[FakeEnvironment, FakeReconciler]:
    return FakeEnvironment(node_claim(provider_id="aws:///z/i-1")), MACHINE


def nodes_left() -> tuple[FakeEnvironment, FakeReconciler]:
    return FakeEnvironment(node_claim(deleted_at=builders.NOW), node()), MACHINE


def awaiting_recovery() -> tuple[FakeEnvironment, FakeReconciler]:
    return recovering_env(2, pod("web-1", on="b")), DISRUPTION


def awaiting_node_deletion() -> tuple[FakeEnvironment, FakeReconciler]:
    command = disruption(phase=DisruptionPhase.DELETING)
    deleting = node(deleted_at=builders.NOW, disruption=command.name)
    return FakeEnvironment(command, deleting, node_claim(), instances=[instance()]), DISRUPTION


def disruption_read_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(node(disruption="lost"))
    env.fails = lambda effect: isinstance(effect, Observe)
    return env, DISRUPTION


def launch_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(node_claim(is_new=True))
    env.launch_problems = [Problem(ProblemKind.FAILED, "quota")] * 9
    return env, MACHINE


def pod_list_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = deleted_node_env(node_claim())
    env.live_read_problem = LOST
    return env, TERMINATION


def instance_read_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(node_claim())
    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.INSTANCE
    return env, GARBAGE_COLLECTION


def orphan_read_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(instances=[instance()])
    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.INSTANCE
    return env, GARBAGE_COLLECTION


def node_claim_read_error() -> tuple[FakeEnvironment, FakeReconciler]:
    env = FakeEnvironment(node(), instances=[instance()])
    env.fails = lambda effect: isinstance(effect, Observe) and effect.kind is QueryKind.OBJECT
    return env, GARBAGE_COLLECTION


def orphan_with_unmanaged_node() -> tuple[FakeEnvironment, FakeReconciler]:
    return FakeEnvironment(node(is_ours=False), instances=[instance()]), GARBAGE_COLLECTION


def orphan_without_node_pool() -> tuple[FakeEnvironment, FakeReconciler]:
    return FakeEnvironment(
        instances=[instance(labels=ELSEWHERE, node_claim_name="m-b")]
    ), GARBAGE_COLLECTION


SCENARIOS: tuple[tuple[Scenario, str, str], ...] = (
    (load_balancer, "AwaitingLoadBalancers", "a"),
    (recent_cordon, "AwaitingScheduler", "a"),
    (volumes, "AwaitingVolumeDetachment", "a"),
    (node_termination_error, "TerminationRefused", "a"),
    (node_claim_termination_error, "TerminationRefused", "m-a"),
    (orphan_termination_error, "TerminationRefused", "m-a"),
    (unmanaged_node, "NotOurs", "a"),
    (node_claim_unknown, "MachineUnknown", "a"),
    (unmanaged_node_claim, "NotOurs", "m-a"),
    (node_claim_in_other_cloud, "MachineUnknown", "m-a"),
    (nodes_left, "AwaitingNodes", "m-a"),
    (awaiting_recovery, "DeprovisioningWaiting", "emptiness-1"),
    (awaiting_node_deletion, "DeprovisioningWaiting", "emptiness-1"),
    (disruption_read_error, "NotConfirmed", "a"),
    (launch_error, "LaunchFailed", "m-a"),
    (pod_list_error, "NotConfirmed", "a"),
    (instance_read_error, "NotConfirmed", "m-a"),
    (orphan_read_error, "NotConfirmed", "m-a"),
    (node_claim_read_error, "NotConfirmed", "a"),
    (orphan_with_unmanaged_node, "InstanceLeftAlone", "a"),
    (orphan_without_node_pool, "InstanceLeftAlone", "m-b"),
)


@pytest.mark.parametrize(
    ("scenario", "event", "about"),
    [pytest.param(*reconciler, id=reconciler[0].__name__) for reconciler in SCENARIOS],
)
def test_event_message_is_constant(scenario: Scenario, event: str, about: str) -> None:
    env, case = scenario()
    env.run(case, for_s=40)

    assert {published.regarding.name for published in env.events(event)} == {about}
    assert len({published.message for published in env.events(event)}) == 1


@pytest.mark.parametrize(
    "scenario", [load_balancer, recent_cordon, volumes, node_termination_error, unmanaged_node]
)
def test_waiting_node_publishes_each_event_once_in_two_minutes(scenario: Scenario) -> None:
    env, reconciler = scenario()
    env.run(reconciler, for_s=100)
    events = env.events()

    assert events
    assert len({(event.reason, event.message) for event in events}) == len(events)


def test_unmanaged_node_claims_get_no_events() -> None:
    env = FakeEnvironment(node_claim(is_ours=False), node(is_ours=False))
    env.run(MACHINE, TERMINATION, for_s=100)

    assert env.effects == []


def test_instance_without_related_object_is_only_logged() -> None:
    """No object would show the event."""
    orphan = builders.replace_fields(instance(), node_claim="")
    env = FakeEnvironment(instances=[orphan])
    env.termination_problem = Problem(ProblemKind.FORBIDDEN, "no")
    env.settle(GARBAGE_COLLECTION)
    step = env.step(GARBAGE_COLLECTION, "all")

    assert "termination-refused" in {verdict.reason for verdict in step.verdicts}
    assert env.events() == []


def test_skipped_instances_have_bounded_events_and_block_nothing() -> None:
    many = [
        instance(f"i{n:04}", labels=ELSEWHERE)
        for n in range(garbage_collection.MAX_SUSPECTS_PER_STEP + 50)
    ]
    env = FakeEnvironment(node_pool(), instances=[*many, instance("z")])
    env.settle(GARBAGE_COLLECTION)

    assert len(env.events()) % garbage_collection.MAX_EVENTS_PER_STEP == 0
    assert (
        len({event.regarding.name for event in env.events()})
        == garbage_collection.MAX_EVENTS_PER_STEP
    )
    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///z"]


def test_failed_disruption_reads_do_not_block_other_rollbacks() -> None:
    many = [
        node(f"n{n:04}", disruption="unclear")
        for n in range(cleanup.MAX_NODE_EFFECTS_PER_STEP + 50)
    ]
    last = node("z", disruption="gone")
    env = FakeEnvironment(*many, last)
    env.fails = lambda effect: isinstance(effect, Observe) and "unclear" in effect.subject
    env.settle(DISRUPTION)

    current = env.view.node("z")
    assert current is not None
    assert current.disruption == ""
    assert (
        len({event.regarding.name for event in env.events("NotConfirmed")})
        == cleanup.MAX_EVENTS_PER_STEP
    )


# Source scan


def _blocking_verdicts_without_event() -> list[str]:
    """Find the Verdict calls that block something and set no event."""
    calls = []
    for path in sorted(Path(*lifecycle.__path__).rglob("*.py")):
        for call in ast.walk(ast.parse(path.read_text())):
            if isinstance(call, ast.Call) and ast.unparse(call.func) == "Verdict":
                keywords = {keyword.arg: ast.unparse(keyword.value) for keyword in call.keywords}
                if keywords.get("is_blocking") != "False" and "event" not in keywords:
                    calls.append(f"{path.name} {keywords['reason']}")
    return calls


def test_every_blocking_verdict_has_an_event() -> None:
    """A lost replacement gets the event of ``exclusion_events``, and the termination of an orphaned
    instance blocks nothing.
    """
    exceptions = ["events.py reason", "garbage_collection.py reason"]
    assert _blocking_verdicts_without_event() == exceptions
