"""The Drifted condition, its reason, and the node annotation (R11-R15)."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import condition
from tests.support.lifecycle.drift_condition import (
    AS_LAUNCHED,
    DISRUPTION_ANNOTATION,
    DRIFTED,
    INITIALIZED,
    drift_condition,
    drift_reason,
    hashed_node_pool,
    make_env,
    node_annotation,
    selection_with_image,
)
from tests.support.lifecycle.node_class import SELECTION, template
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import CONDITIONS, NODE_TEMPLATE
from tests.support.lifecycle.scenarios import get_node_claim
from tests.support.pool_kinds import BOTH_KINDS, PROVISIONER_ONLY
from unmoor.model import names
from unmoor.model.core.meta import Condition
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import AMI
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_LAUNCHED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import build_hash_annotations
from unmoor.steps.effects import Observe


def test_up_to_date_node_claim_has_not_drifted() -> None:
    env = make_env()

    assert drift_reason(env) == ("", "")
    assert node_annotation(env) is None


# Cloud provider drift (T087)


def test_a_newer_image_is_drift() -> None:
    """Covers T087."""
    env = make_env(selection=selection_with_image("ami-3"))

    assert drift_reason(env) == ("AMIDrift", "image ami-2 -> ami-3")
    assert node_annotation(env) == "drifted"
    kinds = {"type": "AMIDrift", "provisioner": "default"}
    assert [sample.labels for sample in env.metrics if sample.name == "machines_drifted"] == [kinds]
    assert env.metric_total("machines_disrupted") == 1


def test_new_image_is_detected_without_an_object_change() -> None:
    env = make_env()
    assert drift_condition(env) is None
    env.selection = selection_with_image("ami-3")
    env.wait(60)
    assert drift_condition(env) is None
    env.wait(60)

    assert drift_reason(env)[0] == "AMIDrift"


def test_image_for_another_architecture_is_not_drift() -> None:
    arm = {"key": names.ARCH, "operator": "In", "values": ["arm64"]}
    other = msgspec.convert({"id": "ami-9", "requirements": [arm]}, AMI)
    selection = msgspec.structs.replace(SELECTION, images=(other, *SELECTION.images))

    assert drift_reason(make_env(selection=selection)) == ("", "")


@pytest.mark.parametrize(
    ("cloud", "expected"),
    [
        ({"security_groups": ("sg-1", "sg-2")}, ("SecurityGroupDrift", "sg-1, sg-2 -> sg-1")),
        ({"security_groups": ("sg-3",)}, ("SecurityGroupDrift", "security groups sg-3 -> sg-1")),
        ({"subnet": "subnet-b"}, ("SubnetDrift", "subnet subnet-b -> one of subnet-a")),
        ({"image": "ami-1"}, ("AMIDrift", "image ami-1 -> ami-2")),
        # The cloud reports no values.
        ({"image": "", "subnet": "", "security_groups": ()}, ("", "")),
    ],
)
def test_current_instance_state_is_compared(
    cloud: dict[str, Any], expected: tuple[str, str]
) -> None:
    """Covers R11."""
    reason, message = drift_reason(make_env(cloud=msgspec.structs.replace(AS_LAUNCHED, **cloud)))

    assert reason == expected[0]
    assert message.endswith(expected[1])


def test_all_differences_are_listed_and_first_gives_reason() -> None:
    hashes = build_hash_annotations(View.from_objects(template(context="old")), hashed_node_pool())
    outdated = msgspec.structs.replace(AS_LAUNCHED, image="ami-1", subnet="subnet-b")
    reason, message = drift_reason(make_env(cloud=outdated, annotations=hashes))

    assert reason == "AMIDrift"
    assert message == (
        'image ami-1 -> ami-2; subnet subnet-b -> one of subnet-a; context: "old" -> "c"'
    )


@pytest.mark.parametrize("is_drifted", [True, False])
@pytest.mark.parametrize("selection", [None, Selection()], ids=["not resolved", "empty selection"])
def test_inconclusive_check_keeps_condition(
    selection: Selection | None, *, is_drifted: bool
) -> None:
    """D08."""
    existing = (*INITIALIZED, DRIFTED) if is_drifted else INITIALIZED
    env = make_env(selection=selection, conditions=existing)

    assert (drift_condition(env) is not None) == is_drifted
    assert len(env.effects) < 20


REVERTED_CASES = [
    ("ProvisionerDrifted", False),
    ("RequirementsDrifted", False),
    ("NodeTemplateDrift", False),
    ("AMIDrift", True),
    ("SecurityGroupDrift", True),
    ("SubnetDrift", True),
]


@pytest.mark.parametrize(("reason", "is_kept"), REVERTED_CASES)
def test_reverted_edit_clears_drift_while_cloud_is_unavailable(
    reason: str, *, is_kept: bool
) -> None:
    """Otherwise nodes would be replaced for an edit that was reverted. Covers R60."""
    env = make_env(
        selection=None, conditions=(*INITIALIZED, condition(CLAIM_DRIFTED, reason=reason))
    )

    assert (drift_condition(env) is not None) is is_kept


@pytest.mark.parametrize(("reason", "is_kept"), [*REVERTED_CASES[:2], *REVERTED_CASES[3:]])
def test_missing_template_keeps_cloud_drift(reason: str, *, is_kept: bool) -> None:
    """Covers R60."""
    env = make_env(conditions=(*INITIALIZED, condition(CLAIM_DRIFTED, reason=reason)))
    env.drop(template())

    assert (drift_condition(env) is not None) is is_kept


def test_recreated_template_keeps_drift() -> None:
    """Covers R60."""
    env = make_env(selection=selection_with_image("ami-3"))
    before = drift_condition(env)
    env.drop(template())
    assert drift_condition(env) == before
    env.put(template())

    assert drift_condition(env) == before


def test_instance_not_found_keeps_condition() -> None:
    env = make_env(conditions=(*INITIALIZED, DRIFTED))
    env.cloud.clear()

    assert drift_condition(env) is not None


def test_launch_template_ignores_image_and_security_groups() -> None:
    env = make_env(selection=selection_with_image("ami-3", security_groups=()))
    spec = msgspec.structs.replace(template().spec, launch_template="mine", ami_selector={})
    env.change(template(), spec=spec)
    env.settle(NODE_TEMPLATE, CONDITIONS)

    assert "AMIDrift" not in drift_reason(env)[0]
    assert "image" not in drift_reason(env)[1]


@pytest.mark.parametrize("start_s", [0, 7, 119])
def test_the_instance_is_polled_at_multiples_of_two_minutes(start_s: int) -> None:
    """All machines poll at the same moment, so that the provider can batch the calls."""
    env = make_env()
    env.wait(start_s)
    drift_condition(env)
    env.run(CONDITIONS, for_s=119 - env.moment.mono % 120)
    queries = [effect for effect in env.effects_by_type(Observe) if effect.kind == "instance"]

    assert len(queries) == 1
    env.run(CONDITIONS, for_s=2)
    assert (
        len([effect for effect in env.effects_by_type(Observe) if effect.kind == "instance"]) == 2
    )
    assert env.settle(CONDITIONS) % 120 == 0


# Static fields.


def test_static_drift_precedes_cloud_drift() -> None:
    """Covers T088."""
    env = make_env(now=hashed_node_pool(labels={"a": "b"}), selection=selection_with_image("ami-3"))
    reason, message = drift_reason(env)

    assert reason == "NodePoolDrifted"
    assert message == 'labels: unset -> {"a":"b"}; image ami-2 -> ami-3'


@BOTH_KINDS
@pytest.mark.parametrize(
    "spec",
    [
        {"annotations": {"a": "b"}},
        {"labels": {"a": "b"}},
        {"taints": [{"key": "a", "effect": "NoSchedule"}]},
        {"startupTaints": [{"key": "a", "effect": "NoSchedule"}]},
        {"kubeletConfiguration": {"maxPods": 9}},
    ],
    ids=lambda spec: next(iter(spec)),
)
def test_static_fields(pool_kind, spec: dict[str, Any]) -> None:
    """A change to a static field is drift, and the message names the field. Covers T105."""
    reason, message = drift_reason(make_env(now=hashed_node_pool(**spec)))

    assert reason == f"{pool_kind.terms.kind}Drifted"
    assert message.startswith(f"{next(iter(spec))}: unset -> ")


@BOTH_KINDS
@pytest.mark.parametrize(
    "spec",
    [
        {"weight": 5},
        {"limits": {"resources": {"cpu": "1"}}},
        {"ttlSecondsAfterEmpty": 5},
        {"ttlSecondsUntilExpired": 10**9},
        {"consolidation": {"enabled": True}},
    ],
    ids=lambda spec: next(iter(spec)),
)
def test_behavioural_fields_are_no_drift(pool_kind, spec: dict[str, Any]) -> None:
    """A NodePool's expireAfter is part of its template, so a change of it is drift."""
    is_drift = pool_kind is Origin.NODE_POOL and "ttlSecondsUntilExpired" in spec
    reason, _ = drift_reason(make_env(now=hashed_node_pool(**spec)))

    assert reason == ("NodePoolDrifted" if is_drift else "")


def test_kube_reserved_is_compared_by_quantity() -> None:
    """Covers R12."""

    def reserved(memory: str) -> NodePool:
        return hashed_node_pool(kubeletConfiguration={"kubeReserved": {"memory": memory}})

    assert drift_reason(make_env(before=reserved("1Gi"), now=reserved("1024Mi"))) == ("", "")
    assert (
        drift_reason(make_env(before=reserved("1Gi"), now=reserved("2Gi")))[0] == "NodePoolDrifted"
    )


def test_reverting_edit_clears_drift() -> None:
    """Covers T095."""
    env = make_env(now=hashed_node_pool(labels={"a": "b"}))
    assert drift_condition(env) is not None
    assert node_annotation(env) == "drifted"
    env.put(hashed_node_pool())

    assert drift_condition(env) is None
    assert node_annotation(env) is None


def test_no_drift_without_node_pool_hash() -> None:
    """Covers T106."""
    bare = node_pool("default", providerRef={"name": "default"}, labels={"a": "b"})

    assert drift_reason(make_env(now=bare)) == ("", "")


def test_missing_node_claim_hash_is_added() -> None:
    """Covers T107."""
    env = make_env(now=hashed_node_pool(labels={"a": "b"}))
    env.change(
        get_node_claim(env),
        metadata__annotations={names.MANAGED_BY: builders.CLUSTER, names.LAUNCH_ATTEMPT: "1"},
    )

    assert drift_reason(env) == ("", "")
    annotations = get_node_claim(env).metadata.annotations
    assert annotations[names.NODE_POOL_HASH] == node_pool_hash(hashed_node_pool(labels={"a": "b"}))


# When drift is checked


# T091
@PROVISIONER_ONLY  # On NodePools, drift covers adopted claims too.
@pytest.mark.parametrize(
    ("gate", "annotations", "is_drifted"),
    [
        (False, {}, False),  # T090, T091
        (None, {}, True),
        (True, {}, True),
        (None, {names.LINKED: "test:///a"}, False),  # R15: adopted
        (True, {names.LINKED: "test:///a"}, True),
    ],
)
@pytest.mark.parametrize("existing", [INITIALIZED, (*INITIALIZED, DRIFTED)], ids=["T090", "T091"])
def test_feature_gate(
    existing: tuple[Condition, ...],
    annotations: dict[str, str],
    *,
    gate: bool | None,
    is_drifted: bool,
) -> None:
    """The gate turns drift on or off. If it is unset, only adopted claims are exempt.

    Covers T090, T091.
    """
    env = make_env(
        selection=selection_with_image("ami-3"),
        gate=gate,
        conditions=existing,
        annotations=annotations,
        node_annotations={DISRUPTION_ANNOTATION: "drifted"},
    )

    assert (drift_condition(env) is not None) == is_drifted
    assert (node_annotation(env) == "drifted") == is_drifted


# T093
@pytest.mark.parametrize(
    "launched", [(), (condition(CLAIM_LAUNCHED, "False"),)], ids=["T093", "T092"]
)
def test_unlaunched_node_claim_has_not_drifted(
    launched: tuple[Condition, ...],
) -> None:
    """Covers T092, T093."""
    env = make_env(conditions=(*launched, DRIFTED), now=hashed_node_pool(labels={"a": "b"}))

    env.settle(CONDITIONS)
    assert get_node_claim(env).condition(CLAIM_DRIFTED) is None


def test_no_effects_without_node_pool() -> None:
    """Covers T094."""
    env = make_env(conditions=(*INITIALIZED, DRIFTED))
    env.drop(env.view.node_pool("default"))
    env.settle(CONDITIONS)

    assert env.effects == []


def test_new_reason_keeps_transition_time() -> None:
    """Covers R5."""
    env = make_env(selection=selection_with_image("ami-3"))
    first = drift_condition(env)
    assert first is not None
    env.wait(60)
    env.put(hashed_node_pool(labels={"a": "b"}))
    second = drift_condition(env)

    assert second is not None
    assert second.reason != first.reason
    assert second.last_transition_time == first.last_transition_time
    assert env.metric_total("machines_drifted") == 1
