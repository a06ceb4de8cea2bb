"""When the controller sets and removes the out-of-service taint, and what termination waits for."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import IDENTITY, NOW, moment, replace_fields
from tests.support.lifecycle import lost_node
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.lost_node import ON, is_tainted
from tests.support.lifecycle.out_of_service import RECONCILER, tainted_env
from tests.support.lifecycle.scenarios import get_node
from unmoor.lifecycle.shutdown import forced_detach, out_of_service
from unmoor.lifecycle.termination import controller as termination_controller
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.config.settings import METHODS, Settings
from unmoor.model.core.meta import Object
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.fencing import PowerState
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.shutdown.out_of_service_taint import TAINT
from unmoor.policy.shutdown.volumes import AttachableVolume
from unmoor.steps.effects import Observe, Patch
from unmoor.steps.verdict import Reason

TERMINATION = FakeReconciler("termination", termination_controller.reconcile, lambda _: ["a"])
FORCED = FakeReconciler("forced-detach", forced_detach.reconcile, lambda _: ["a"])
STOPPED = builders.instance(state=InstanceState.STOPPED)


def verdict_reasons(env: FakeEnvironment, reconciler: FakeReconciler = RECONCILER) -> list[Reason]:
    return [verdict.reason for verdict in env.step(reconciler, "a").verdicts]


@pytest.mark.parametrize("state", [*InstanceState, None])
def test_only_stopped_and_terminated_are_proof(state: str | None) -> None:
    env = lost_node.make_env(state=state)
    env.run(RECONCILER, for_s=30)

    is_off = state in {"stopped", "terminated"}
    assert is_tainted(env) == is_off
    assert verdict_reasons(env) == [Reason.OUT_OF_SERVICE if is_off else Reason.NOT_PROVEN_OFF]
    assert env.metric_total("out_of_service_taints_added_total") == is_off
    assert len(env.events()) == 1


@pytest.mark.parametrize(
    ("node", "settings"),
    [
        pytest.param(lost_node.lost_node("True"), ON, id="ready"),
        pytest.param(lost_node.lost_node(), Settings(), id="off by default"),
        pytest.param(lost_node.lost_node(is_ours=False), ON, id="unmanaged"),
        pytest.param(lost_node.lost_node(provider_id="gce://a"), ON, id="another cloud"),
        pytest.param(lost_node.lost_node(provider_id=""), ON, id="no provider id"),
        pytest.param(
            lost_node.lost_node(taints=(replace_fields(TAINT, effect="NoSchedule"),)),
            ON,
            id="tainted manually",
        ),
    ],
)
def test_no_queries_or_writes(node: Object, settings: Settings) -> None:
    env = lost_node.make_env(node, settings=settings)
    env.run(RECONCILER, for_s=60)

    assert env.effects == env.events()


def test_errors_lists_and_stale_results_are_no_proof() -> None:
    env = lost_node.make_env()
    env.view._observations[QueryKind.INSTANCES][IDENTITY.cluster] = Observation(
        moment(), (STOPPED,)
    )
    env.view._observations[QueryKind.INSTANCE]["sim:///a"] = Observation(moment(-1), STOPPED)
    env.fails = lambda effect: isinstance(effect, Observe)
    env.run(RECONCILER, for_s=30)

    assert not is_tainted(env)
    assert len(env.effects_by_type(Observe)) == 4


@pytest.mark.parametrize(("took_s", "is_proof"), [(15, True), (16, False)])
def test_proof_age_counts_from_its_request(took_s: float, *, is_proof: bool) -> None:
    env = lost_node.make_env()
    env.step(RECONCILER, "a")
    env.wait(took_s)
    slow = Observation(env.moment, STOPPED, started_at=moment().mono)
    env.view._observations[QueryKind.INSTANCE]["sim:///a"] = slow
    env.settle(RECONCILER)

    assert is_tainted(env) == is_proof


@pytest.mark.parametrize(
    "update",
    [
        pytest.param(lost_node.lease(1), id="lease renewed"),
        pytest.param(lost_node.lease(-3600), id="lease renewed by a slow clock"),
        pytest.param(lost_node.lost_node("True"), id="ready"),
        pytest.param(replace_fields(lost_node.lost_node(), metadata__uid="another"), id="namesake"),
    ],
)
def test_node_activity_invalidates_proof(update: Object) -> None:
    env = lost_node.make_env()
    env.step(RECONCILER, "a")
    env.wait(1)
    env.cloud["sim:///a"] = builders.instance()
    env.put(update)
    env.run(RECONCILER, for_s=60)

    assert not env.effects_by_type(Patch)


def test_a_kubelet_that_reports_before_the_patch_arrives_makes_it_fail() -> None:
    env = lost_node.make_env()
    memory = env.step(RECONCILER, "a").memory
    (patch,) = out_of_service.reconcile(env.view, "a", memory, env.moment).effects
    lost_node.set_ready(env, "True")
    env.apply(patch)

    assert isinstance(patch, Patch)
    assert not is_tainted(env)


@pytest.mark.parametrize("skew_s", [0, 3600])
def test_new_instance_with_old_name_is_not_tainted_while_lease_renews(skew_s: int) -> None:
    env = lost_node.make_env(lost_node.lost_node("False"), state="terminated")
    for second in range(0, 100, 10):
        env.put(lost_node.lease(second + skew_s))
        env.run(RECONCILER, for_s=10)
    assert not env.effects

    env.run(RECONCILER, for_s=30)
    assert is_tainted(env)


@pytest.mark.parametrize(
    ("cloud", "fencing", "is_proof"),
    [
        (None, "off", True),
        (None, "unknown", False),
        ("running", "off", False),
        ("stopped", "on", False),
        ("stopped", "unknown", True),
    ],
)
def test_either_source_proves_and_either_vetoes(
    cloud: str | None, fencing: str, *, is_proof: bool
) -> None:
    env = lost_node.make_env(state=cloud, identity=replace_fields(IDENTITY, has_fencing=True))
    env.view._observations[QueryKind.POWER]["uid-node-a"] = Observation(
        moment(), PowerState(fencing)
    )
    env.settle(RECONCILER)

    assert is_tainted(env) == is_proof


@pytest.mark.parametrize(
    ("obj", "overrides"),
    [
        (lost_node.lost_node(annotations={names.PAUSED: "true"}), {}),
        (builders.node_pool(annotations={names.PAUSED: "true"}), {}),
        (builders.node_pool(annotations={names.OBSERVE: "true"}), {}),
        (lost_node.lost_node(), {"settings": replace_fields(ON, paused="true")}),
        (lost_node.lost_node(), {"settings": replace_fields(ON, observe=METHODS)}),
        (lost_node.lost_node(), {"identity": replace_fields(IDENTITY, is_observing=True)}),
    ],
)
def test_paused_or_observing_only_reports(obj: Object, overrides: dict[str, Any]) -> None:
    env = lost_node.make_env(obj, **overrides)
    env.settle(RECONCILER)

    assert not env.effects_by_type(Patch)
    assert verdict_reasons(env) == [Reason.OUT_OF_SERVICE_BLOCKED]


@pytest.mark.parametrize("settings", [ON, Settings(), replace_fields(ON, paused="true")])
def test_own_taint_is_removed_when_node_is_ready_and_clean(settings: Settings) -> None:
    """Covers F05."""
    other = Taint(key="team", effect="NoSchedule")
    stale = builders.pod(tolerations=(Toleration(operator="Exists"),))
    env = tainted_env(
        lost_node.lost_node(taints=(other,)), stale, lost_node.db(), *lost_node.VOLUME
    )
    env.view.settings = settings
    env.restart()
    lost_node.set_ready(env, "True")
    for remaining in (lost_node.db(), lost_node.ATTACHMENT):
        assert verdict_reasons(env) == [Reason.READY_BUT_OUT_OF_SERVICE]
        env.drop(remaining)
    env.step(RECONCILER, "a")

    assert verdict_reasons(env) == [Reason.BACK_IN_SERVICE]
    assert get_node(env).spec.taints == (other,)
    assert names.OUT_OF_SERVICE_RECORD not in get_node(env).metadata.annotations


def test_own_taint_expires_on_ready_node_that_stays_unclean() -> None:
    env = tainted_env(*lost_node.VOLUME)
    lost_node.set_ready(env, "True")
    env.run(RECONCILER, for_s=350, tick_s=10)
    assert is_tainted(env)

    env.run(RECONCILER, for_s=10)
    assert not is_tainted(env)


@pytest.mark.parametrize("state", InstanceState)
def test_taint_is_removed_when_instance_restarts_early(state: InstanceState) -> None:
    env = tainted_env(lost_node.db())
    env.cloud["sim:///a"] = builders.instance(state=state)
    env.run(RECONCILER, for_s=10)

    assert is_tainted(env) == (state in {"stopped", "shutting-down", "terminated"})


@pytest.mark.parametrize("ready", ["False", "Unknown"])
@pytest.mark.parametrize("remaining", [(), lost_node.VOLUME], ids=["clean", "volume left"])
def test_own_taint_does_not_keep_returned_kubelet_from_becoming_ready(
    ready: str, remaining: tuple[Object, ...]
) -> None:
    env = tainted_env(*remaining)
    lost_node.set_ready(env, ready)
    env.put(lost_node.lease(0))
    env.settle(RECONCILER)

    assert not is_tainted(env)
    assert [event.is_warning for event in env.events("BackInService")] == [bool(remaining)]


@pytest.mark.parametrize("cluster", ["another", ""])
def test_the_taint_of_another_installation_stays(cluster: str) -> None:
    env = lost_node.make_env(
        get_node(tainted_env()), identity=replace_fields(IDENTITY, cluster=cluster)
    )
    lost_node.set_ready(env, "True")
    env.settle(RECONCILER)

    assert not env.effects_by_type(Patch)
    assert "--remove-taint" in env.events("ReadyButOutOfService")[0].message


def test_proof_that_waited_in_a_queue_is_used_and_its_patch_expires_with_it() -> None:
    env = lost_node.make_env()
    env.step(RECONCILER, "a")
    env.wait(12)
    (patch,) = env.step(RECONCILER, "a").effects

    assert isinstance(patch, Patch)
    assert patch.expires_at == moment(15).mono


@pytest.mark.parametrize("record", [None, "{", "[]", '{"by": 1}'])
def test_user_taint_is_kept_and_warned_about(record: str | None) -> None:
    env = tainted_env()
    env.view.settings = Settings()
    env.change(get_node(env), spec__taints=(TAINT,))
    if record:
        env.change(get_node(env), metadata__annotations={names.OUT_OF_SERVICE_RECORD: record})
    lost_node.set_ready(env, "True")
    env.run(RECONCILER, for_s=600, tick_s=60)

    assert is_tainted(env)
    assert env.events("ReadyButOutOfService")[0].is_warning


def test_taint_removed_by_user_returns_only_in_next_outage() -> None:
    env = tainted_env()
    env.change(get_node(env), spec__taints=())
    for status in ("True", "Unknown"):
        env.run(RECONCILER, for_s=30)
        assert not is_tainted(env)
        lost_node.set_ready(env, status)
    env.settle(RECONCILER)

    assert is_tainted(env)


@pytest.mark.parametrize(
    ("state", "settings", "volume", "is_held"),
    [
        ("terminated", ON, lost_node.VOLUME, True),
        ("terminated", ON, (), False),
        ("terminated", Settings(), lost_node.VOLUME, False),
        ("terminated", replace_fields(ON, paused="true"), lost_node.VOLUME, False),
        (None, ON, lost_node.VOLUME, False),
    ],
)
def test_a_node_outlives_its_node_claim_for_a_bounded_time_to_free_volumes(
    state: str | None, settings: Settings, volume: tuple[Object, ...], *, is_held: bool
) -> None:
    """Covers R20."""
    env = lost_node.make_env(
        lost_node.lost_node(deleted_at=NOW), *volume, state=state, settings=settings
    )
    env.settle(TERMINATION, RECONCILER)
    assert bool(env.names("Node")) == is_held
    env.run(TERMINATION, RECONCILER, for_s=350, tick_s=10)
    assert not is_held or is_tainted(env)

    env.run(TERMINATION, RECONCILER, for_s=10)
    assert not env.names("Node")


@pytest.mark.parametrize("state", ["stopped", "terminated", None])
def test_user_taint_frees_volumes_before_node_is_removed(state: str | None) -> None:
    """Covers R20."""
    node = lost_node.lost_node(deleted_at=NOW, taints=(TAINT,))
    env = lost_node.make_env(node, *lost_node.VOLUME, state=state, settings=Settings())
    env.run(TERMINATION, for_s=30)
    assert env.names("Node")

    env.drop(lost_node.ATTACHMENT)
    env.run(TERMINATION, for_s=10)
    assert not env.names("Node")


@pytest.mark.parametrize("state", ["stopped", "running"])
def test_stopped_instance_is_not_awaited_to_unmount(state: str) -> None:
    env = lost_node.make_env(
        lost_node.lost_node(deleted_at=NOW), *lost_node.VOLUME, state=state, settings=Settings()
    )
    env.run(TERMINATION, for_s=30)

    assert bool(env.names("Node")) == (state == "running")


def test_a_forced_detach_is_warned_of_before_and_after() -> None:
    """Covers R26."""
    env = lost_node.make_env(*lost_node.VOLUME, settings=Settings())
    env.step(FORCED, "a")
    env.wait(30)
    assert verdict_reasons(env, FORCED) == [Reason.FORCED_DETACH_PENDING]

    env.change(lost_node.ATTACHMENT, metadata__deletion_timestamp=NOW)
    assert verdict_reasons(env, FORCED) == [Reason.FORCE_DETACHED]
    assert verdict_reasons(env, FORCED) == []
    for event in env.events():
        assert event.is_warning
        assert all(part in event.message for part in ("volume pv", "node a", "corruption"))


@pytest.mark.parametrize(
    "node",
    [
        lost_node.lost_node("True"),
        lost_node.lost_node(taints=(TAINT,)),
        replace_fields(lost_node.lost_node(), status__volumes_in_use=("another",)),
    ],
    ids=["ready", "out of service", "unmounted"],
)
def test_other_detaches_are_not_warned_of(node: Object) -> None:
    env = lost_node.make_env(*lost_node.VOLUME)
    env.step(FORCED, "a")
    env.wait(30)
    env.put(node)
    env.drop(lost_node.ATTACHMENT)

    assert verdict_reasons(env, FORCED) == []


@pytest.mark.parametrize("is_unmounted", [True, False])
def test_an_unmount_may_be_seen_after_its_detach(*, is_unmounted: bool) -> None:
    env = lost_node.make_env(lost_node.lost_node("False"), *lost_node.VOLUME)
    env.run(FORCED, for_s=12)
    env.drop(lost_node.ATTACHMENT)
    env.run(FORCED, for_s=2)
    if is_unmounted:
        env.change(get_node(env), status__volumes_in_use=("another",))
    env.run(FORCED, for_s=60)

    assert [event.reason for event in env.events()] == ([] if is_unmounted else ["ForceDetached"])


@pytest.mark.parametrize("handle", ["vol-1", "vol-2"])
def test_volume_without_csi_source_is_identified_by_attachment(handle: str) -> None:
    name = AttachableVolume("pv", "disks", handle).get_attachment_name("a")
    attachment = replace_fields(lost_node.ATTACHMENT, metadata__name=name)
    env = lost_node.make_env(attachment)
    env.step(FORCED, "a")
    env.drop(attachment)
    env.run(FORCED, for_s=60)

    assert len(env.events("ForceDetached")) == (handle == "vol-1")
