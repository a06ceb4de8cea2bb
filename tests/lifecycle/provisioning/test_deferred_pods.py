"""A pod that was blocked by other pods gets no machine while a command moves pods."""

import pytest

from tests.support import builders
from tests.support.app.node_group_dumps import pod_affinity
from tests.support.engine.states import TYPES
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    ANTI_AFFINITY,
    list_node_claims,
    node_pool,
    pending_pod,
    provisioned_env,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import ClaimSpec
from unmoor.model.core.storage import PersistentVolumeClaim, StorageClass
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.policy.provisioning.reservations import MAX_DELAY_S, MAX_TERMINATION_DELAY_S
from unmoor.steps.effects import Create

AFFINITY_POD = pending_pod(spec={"affinity": pod_affinity("db", names.ZONE)})
RETRY_S = 11


def unblocked_env(
    pod: Pod = AFFINITY_POD, phase: DisruptionPhase = DisruptionPhase.DELETING
) -> FakeEnvironment:
    """The pod's affinity had no match; then a command started and a matching pod appeared."""
    env = provisioned_env(pod)
    assert not list_node_claims(env)
    env.put(builders.disruption(phase=phase))
    labels = {names.ZONE: TYPES[0].offerings[0].zone}
    env.put(builders.replace_fields(builders.node("c"), metadata__labels=labels))
    env.put(pending_pod("db-0", on="c", cpu="1000", labels={"app": "db"}))
    env.run(PROVISIONING, for_s=RETRY_S)
    return env


def test_pod_is_deferred_until_command_ends_and_scheduler_retries() -> None:
    env = unblocked_env()
    assert not list_node_claims(env)
    env.put(builders.disruption(phase=DisruptionPhase.SUCCEEDED, finished_at=env.moment.wall))
    env.run(PROVISIONING, for_s=RETRY_S)
    assert not list_node_claims(env)
    env.run(PROVISIONING, for_s=2 * RETRY_S)
    assert len(list_node_claims(env)) == 1


def test_long_drain_ends_the_deferral() -> None:
    env = unblocked_env()
    env.run(PROVISIONING, for_s=MAX_DELAY_S)
    assert len(list_node_claims(env)) == 1


@pytest.mark.parametrize("phase", [DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING])
def test_pod_is_not_deferred_before_evictions_begin(phase: DisruptionPhase) -> None:
    assert len(list_node_claims(unblocked_env(phase=phase))) == 1


@pytest.mark.parametrize(
    ("key", "zone", "is_deferred"),
    [
        (names.ZONE, "other", True),
        (names.ZONE, TYPES[0].offerings[0].zone, False),
        (names.HOSTNAME, "other", False),
    ],
)
def test_pod_is_deferred_while_last_node_of_domain_terminates(key, zone, is_deferred) -> None:
    spread = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}}
    spec = {"affinity": pod_affinity("db", names.ZONE), "topologySpreadConstraints": [spread]}
    env = unblocked_env(pending_pod(spec=spec))
    now, conditions = env.moment.wall, (builders.condition("InstanceTerminating"),)
    env.put(builders.node(labels={names.ZONE: zone}, deleted_at=now))
    env.put(builders.node_claim(conditions=conditions, deleted_at=now))
    env.put(builders.disruption(phase=DisruptionPhase.SUCCEEDED, finished_at=now))
    env.run(PROVISIONING, for_s=MAX_DELAY_S)
    assert len(env.effects_by_type(Create)) == (0 if is_deferred else 1)
    env.run(PROVISIONING, for_s=MAX_TERMINATION_DELAY_S - MAX_DELAY_S)
    assert len(env.effects_by_type(Create)) == 1


def test_deferral_is_reported() -> None:
    env = unblocked_env()
    env.wait(RETRY_S)
    [key] = PROVISIONING.keys(env.view)
    [verdict] = env.step(PROVISIONING, key).verdicts
    assert "retried after emptiness-1 has moved its pods" in verdict.message


def test_pod_created_during_command_is_not_deferred() -> None:
    assert (
        len(
            list_node_claims(
                unblocked_env(
                    builders.replace_fields(AFFINITY_POD, metadata__creation_timestamp=builders.NOW)
                )
            )
        )
        == 1
    )


def test_pod_blocked_by_limit_is_not_deferred() -> None:
    env = provisioned_env(
        pending_pod(spec={"affinity": ANTI_AFFINITY}),
        node_pool(limits={"resources": {"cpu": "0"}}),
    )
    assert not list_node_claims(env)
    env.put(builders.disruption(phase=DisruptionPhase.DELETING))
    env.put(node_pool())
    env.run(PROVISIONING, for_s=RETRY_S)
    assert len(list_node_claims(env)) == 1


@pytest.mark.parametrize(("is_moved", "at_once"), [(True, 0), (False, 1)])
def test_evicted_pod_waits_for_its_claim_before_provisioning(
    at_once: int, *, is_moved: bool
) -> None:
    pod = pending_pod(spec={"volumes": [{"name": "data", "ephemeral": {}}]})
    pod = builders.replace_fields(pod, metadata__creation_timestamp=builders.NOW)
    disk = StorageClass(
        metadata=ObjectMeta(name="disk"),
        provisioner="csi",
        volume_binding_mode="WaitForFirstConsumer",
    )
    owner_refs = (builders.replace_fields(builders.owner("Pod", pod.name), uid=pod.uid),)
    meta = ObjectMeta(name="web-1-data", namespace="shop", owner_references=owner_refs)
    claim = PersistentVolumeClaim(metadata=meta, spec=ClaimSpec(storage_class_name="disk"))
    owner = builders.REPLICA_SET
    moved = MovedOwner(kind=owner.kind, namespace="shop", name=owner.name, uid=owner.uid, ready=1)
    command = builders.disruption(phase=DisruptionPhase.DELETING)
    env = provisioned_env(
        pod, disk, claim, builders.replace_fields(command, spec__moved=(moved,) * is_moved)
    )
    assert len(list_node_claims(env)) == at_once
    env.run(PROVISIONING, for_s=RETRY_S)
    assert len(list_node_claims(env)) == 1
