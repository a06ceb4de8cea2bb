"""Report-only reconcilers, event helpers and the joining of steps."""

import pytest

from tests.support import builders
from tests.support.builders import moment, node, node_pool
from tests.support.lifecycle.disruption_controller import empty_node_claim
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from unmoor.lifecycle.disruption.events import describe_no_candidates, unreplaced_exclusion
from unmoor.lifecycle.node_claim import lease_gc
from unmoor.lifecycle.status import settings
from unmoor.model import kinds
from unmoor.model.cluster import ConfigMap, Lease
from unmoor.model.config.settings import CONFIG_MAP_NAME, Settings
from unmoor.model.core.meta import ObjectMeta, Ref
from unmoor.model.disruption import ExclusionReason, NodeExclusion
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.steps.effects import Publish, publish
from unmoor.steps.step import MAX_EFFECTS, Step, join
from unmoor.steps.verdict import Method, Reason, Verdict

PUBLISH = Publish(regarding=Ref("Node", "a"), reason="Example", message="so")


def config(**data: str) -> ConfigMap:
    meta = ObjectMeta(name=CONFIG_MAP_NAME, namespace="karpenter", uid="uid-config")
    return ConfigMap(metadata=meta, data={key.replace("_", "."): v for key, v in data.items()})


def test_invalid_setting_is_reported_on_the_config_map() -> None:
    view = View.from_objects(config(timing_drainPollInterval="soon"))
    step = settings.reconcile(view, ("karpenter", CONFIG_MAP_NAME), None, moment())

    assert [verdict.reason for verdict in step.verdicts] == [Reason.SETTINGS_INVALID]
    (event,) = step.effects
    assert isinstance(event, Publish)
    assert event.is_warning
    assert "timing.drainPollInterval" in event.message
    assert event.regarding.kind == "ConfigMap"


@pytest.mark.parametrize("objects", [(), (config(),)], ids=["absent", "valid"])
def test_valid_settings_have_no_events(objects: tuple[ConfigMap, ...]) -> None:
    step = settings.reconcile(
        View.from_objects(*objects), ("karpenter", CONFIG_MAP_NAME), None, moment()
    )

    assert step == Step()


def test_new_lease_is_kept_for_its_grace_period() -> None:
    meta = ObjectMeta(
        name="a", namespace="kube-node-lease", uid="u", creation_timestamp=builders.NOW
    )
    step = lease_gc.reconcile(View.from_objects(Lease(metadata=meta)), "a", None, moment(10))

    assert (step.effects, step.wake_at) == ((), moment(60).mono)


def test_verdict_without_event_reason_publishes_nothing() -> None:
    verdict = Verdict(
        subject=Ref("Node", "a"), method=Method.DRAIN, reason=Reason.DRAINED, message="done"
    )

    assert publish(verdict) == ()


def test_steps_are_joined() -> None:
    first: Step[int] = Step(effects=(PUBLISH,), memory=1, wake_at=5.0)
    second: Step[int] = Step(effects=(PUBLISH,), wake_at=3.0)

    assert join(first, second) == Step(effects=(PUBLISH, PUBLISH), memory=1, wake_at=3.0)
    assert join(first, Step(memory=2)).memory == 2


def test_too_many_effects_are_a_bug() -> None:
    with pytest.raises(ValueError, match="5001 effects"):
        Step(effects=(PUBLISH,) * (MAX_EFFECTS + 1))


def test_command_without_candidates_is_explained_by_its_first_node() -> None:
    exclusions = {
        "a": NodeExclusion(reason=ExclusionReason.INELIGIBLE, message="node a runs 1 pod: web-1")
    }
    single, double = (
        builders.disruption(nodes=nodes, excluded=exclusions) for nodes in (("a",), ("a", "b"))
    )

    expected = "no candidates remain: a was excluded: node a runs 1 pod: web-1"
    assert describe_no_candidates(single) == expected
    assert describe_no_candidates(double) == f"{expected}; see status.leftOut for 1 more"
    assert describe_no_candidates(builders.disruption(nodes=("a",))) == "no candidates remain"


def test_cordon_event_names_the_command() -> None:
    env = FakeEnvironment(node_pool(ttl_after_empty_s=30), node("a"), empty_node_claim("a"))
    env.settle(DISRUPTION)

    [event] = env.events("DeprovisioningCordoned")
    [command] = env.view.sorted(DISRUPTIONS)
    assert event.regarding.kind == "Node"
    assert event.message == (
        f"cordoned for emptiness/delete: empty for longer than consolidateAfter ({command.name})"
    )


def test_circuit_breaker_is_reported_on_the_configured_config_map() -> None:
    identity = OperatorIdentity(builders.CLUSTER, "sim", namespace="ops", settings_name="ours")
    env = FakeEnvironment(identity=identity, settings=Settings(startup_delay_s=60))
    env.settle(DISRUPTION)

    refs = {event.regarding for event in env.events("DeprovisioningHeld")}
    assert {(ref.kind, ref.namespace, ref.name) for ref in refs} == {("ConfigMap", "ops", "ours")}


def test_an_exclusion_keeps_the_cause_that_follows_long_names() -> None:
    message = f"the replacement of node {'n' * 253} failed: an admission policy denied it"
    verdict = Verdict(
        subject=kinds.NODES.ref("a"),
        method=Method.LIFECYCLE,
        reason=Reason.REPLACEMENT_FAILED,
        message=message,
    )

    assert unreplaced_exclusion(verdict, ExclusionReason.REPLACEMENT_FAILED).message == message
