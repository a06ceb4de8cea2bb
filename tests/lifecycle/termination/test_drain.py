"""The drain logic that node termination and ``unmoor drain`` share."""

from collections.abc import Mapping
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import at, instance, node, node_claim, pdb, pod
from tests.support.lifecycle.drain import manual_drain, volume_attachment, volume_claim
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions.eviction_counts import EvictionCounts
from unmoor.lifecycle.termination import volume_detach
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import ConditionState, Key
from unmoor.model.core.pod_spec import ClaimSource, Volume
from unmoor.model.kinds import PODS, PVCS, Resource
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Evict, Patch, Terminate
from unmoor.steps.verdict import Method, Reason


def verdict_reasons(env: FakeEnvironment, reconciler: FakeReconciler) -> set[Reason]:
    return {verdict.reason for verdict in env.step(reconciler, "a").verdicts}


# Manual drains


def test_manual_drain_accepts_unmanaged_node() -> None:
    """It is cordoned and emptied, but not labelled, terminated or deleted."""
    reconciler = manual_drain()
    env = FakeEnvironment(node(is_ours=False, provider_id="aws:///z/i-1"), pod())
    env.run(reconciler, for_s=40)
    drained = env.view.node("a")

    assert drained is not None
    assert drained.is_cordoned
    assert names.CORDONED not in drained.metadata.annotations  # The cordon is the user's (R27).
    assert names.EXCLUDE_FROM_LOAD_BALANCERS not in drained.metadata.labels
    assert env.names("Pod") == []
    assert {type(effect) for effect in env.effects} >= {Patch, Evict}
    assert env.effects_by_type(Terminate) == []
    assert verdict_reasons(env, reconciler) == {Reason.DRAINED}


def test_wait_after_recent_cordon_is_reported() -> None:
    reconciler = manual_drain()
    env = FakeEnvironment(node(is_cordoned=True))
    (verdict,) = env.step(reconciler, "a").verdicts
    assert verdict.reason is Reason.RECENT_CORDON
    assert "until its cordon is 5s old" in verdict.message
    assert verdict.event == "AwaitingScheduler"

    env.run(reconciler, for_s=6)
    assert verdict_reasons(env, reconciler) == {Reason.DRAINED}


def test_missing_node_has_no_effects() -> None:
    assert FakeEnvironment().step(manual_drain(), "a").effects == ()


def test_manual_drain_with_deadline() -> None:
    reconciler = manual_drain(DrainDeadline(at(60)))
    env = FakeEnvironment(node(), pod(), pdb())
    env.run(reconciler, for_s=59)
    assert env.names("Pod") == ["web-1"]

    env.run(reconciler, for_s=4)
    assert env.names("Pod") == []


def test_pods_remaining_at_deadline_are_reported() -> None:
    reconciler = manual_drain(DrainDeadline(at(10)))
    env = FakeEnvironment(node(), pod(), pdb())
    env.stuck_pods.add("web-1")
    env.run(reconciler, for_s=25)

    assert verdict_reasons(env, reconciler) == {Reason.DRAIN_DEADLINE}
    assert any(
        "cut off at its deadline with 1 pod remaining: shop/web-1" in event.message
        for event in env.events()
    )


def test_user_cordon_is_not_claimed() -> None:
    env = FakeEnvironment(node(is_cordoned=True), pod())
    env.run(manual_drain(), for_s=40)

    assert env.effects_by_type(Patch) == []


@pytest.mark.parametrize("is_cordoned", [True, False])
def test_a_drain_takes_over_the_cordon_of_a_shutdown(*, is_cordoned: bool) -> None:
    """Otherwise the agent would uncordon the drained node at its next start."""
    env = FakeEnvironment(
        node(is_cordoned=is_cordoned, annotations={names.CORDONED: names.SHUTDOWN_CLAIM})
    )
    env.run(manual_drain(), for_s=40)

    claims = [effect.body["metadata"].get("annotations") for effect in env.effects_by_type(Patch)]
    assert claims == [{names.CORDONED: None}]


def test_malformed_deadline_is_reported_and_ignored() -> None:
    env = FakeEnvironment(
        node(deleted_at=builders.NOW, annotations={names.DRAIN_DEADLINE: "soon"}),
        node_claim(finalizers=()),
        pod(),
        pdb(),
        instances=[instance()],
    )
    env.settle(TERMINATION)

    assert Reason.INVALID in verdict_reasons(env, TERMINATION)
    assert any('"soon"' in event.message for event in env.events("FailedDraining"))


def test_many_pods_are_counted_and_some_are_named() -> None:
    env = FakeEnvironment(node(), *(pod(f"web-{number}") for number in range(5)), pdb())
    env.settle(manual_drain())

    assert any(
        "5 pods remaining: shop/web-0, shop/web-1, shop/web-2 and 2 more" in event.message
        for event in env.events("Draining")
    )


def test_pod_bound_just_after_cordon_is_evicted() -> None:
    """A scheduler that has not seen the cordon yet may still bind a pod."""
    reconciler = manual_drain()
    env = FakeEnvironment(node())
    env.run(reconciler, for_s=4)
    assert Reason.DRAINED not in verdict_reasons(env, reconciler)

    env.put(pod())
    env.run(reconciler, for_s=10)
    assert [effect.ref.name for effect in env.effects_by_type(Evict)] == ["web-1"]


def test_drain_waits_are_configurable() -> None:
    quick = Timing(cordon_propagation_delay_s=1, forced_drain_timeout_s=2)
    reconciler = manual_drain(DrainDeadline(at(10)))
    env = FakeEnvironment(node(), settings=Settings(timing=quick))
    env.run(reconciler, for_s=2)
    assert verdict_reasons(env, reconciler) == {Reason.DRAINED}

    env = FakeEnvironment(node(), pod(), pdb(), settings=Settings(timing=quick))
    env.stuck_pods.add("web-1")
    env.run(reconciler, for_s=13)
    assert verdict_reasons(env, reconciler) == {Reason.DRAIN_DEADLINE}


# Volumes


def daemon_pod_with_volume(volume: str) -> Any:
    source = ClaimSource(claim_name=f"claim-{volume}")
    return pod(
        "agent-1",
        owners=(builders.DAEMON_SET,),
        volumes=(Volume(persistent_volume_claim=source),),
    )


def test_only_volumes_of_evicted_pods_are_waited_for() -> None:
    """Covers T05."""
    env = deleted_node_env(
        *(volume_attachment(volume) for volume in ("v1", "v2", "v3", "v4")),
        *(volume_claim("v1"), volume_claim("v2"), volume_claim("v3", "ReadWriteMany")),
        daemon_pod_with_volume("v2"),
    )
    env.run(TERMINATION, for_s=60)
    assert env.effects_by_type(Terminate) == []
    assert Reason.VOLUMES_ATTACHED in verdict_reasons(env, TERMINATION)

    env.drop(env.view._objects["VolumeAttachment"]["", "attached-v1"])
    env.run(TERMINATION, for_s=2)
    assert len(env.effects_by_type(Terminate)) == 1


class NoClaimScanView(View):
    """A view that forbids listing all PVCs, of which there may be tens of thousands."""

    def all(self, resource: Resource[Any]) -> Mapping[Key, Any]:
        assert resource is not PVCS
        return super().all(resource)


@pytest.mark.parametrize(
    "modes",
    [
        ("ReadWriteOnce", "ReadWriteMany"),
        ("ReadWriteMany", "ReadWriteOnce"),
        ("ReadWriteMany", "ReadWriteMany"),
    ],
)
def test_any_single_node_claim_blocks_termination(modes: tuple[str, ...]) -> None:
    """Covers T05."""
    claims = [
        builders.replace_fields(volume_claim("v1", mode), metadata__name=f"claim-{number}")
        for number, mode in enumerate(modes)
    ]
    view = NoClaimScanView.from_objects(node(), volume_attachment("v1"), *claims)

    assert volume_detach.pending_volumes(view, node()) == (
        ("v1",) if "ReadWriteOnce" in modes else ()
    )


def test_the_wait_for_volumes_is_bounded() -> None:
    """Covers T05."""
    env = deleted_node_env(volume_attachment("v1"), volume_claim("v1"))
    env.run(TERMINATION, for_s=360)
    assert env.names("Node") == ["a"]

    env.run(TERMINATION, for_s=10)
    assert env.names("Node") == []


def test_volume_wait_is_configurable() -> None:
    """Covers T05."""
    settings = Settings(timing=Timing(volume_detach_timeout_s=20))
    env = deleted_node_env(volume_attachment("v1"), volume_claim("v1"), settings=settings)
    env.run(TERMINATION, for_s=20)
    assert env.names("Node") == ["a"]

    env.run(TERMINATION, for_s=10)
    assert env.names("Node") == []


def test_deadline_ends_volume_wait() -> None:
    """Covers T05."""
    env = deleted_node_env(
        volume_attachment("v1"), volume_claim("v1"), settings=Settings(drain_deadline_s=30)
    )
    env.run(TERMINATION, for_s=32)

    assert env.names("Node") == []


# Evictions


def test_accepted_eviction_is_retried_if_pod_stays() -> None:
    env = FakeEnvironment(node(), pod())
    env.settle(manual_drain())
    env.change(env.view._objects["Pod"]["shop", "web-1"], metadata__deletion_timestamp=None)
    env.run(manual_drain(), for_s=9)
    assert len(env.effects_by_type(Evict)) == 1

    env.run(manual_drain(), for_s=3)
    assert len(env.effects_by_type(Evict)) == 2
    assert len(env.events("Evicted")) == 1


def test_eviction_error_without_pdb_is_quoted() -> None:
    reconciler = manual_drain()
    env = FakeEnvironment(node(), pod())
    env.fails = lambda effect: isinstance(effect, Evict)
    env.run(reconciler, for_s=3)

    assert Reason.EVICTION_REJECTED in verdict_reasons(env, reconciler)
    assert any("(unknown): timeout" in event.message for event in env.events())


def test_returning_pods_verdict_has_the_drain_method() -> None:
    reconciler = manual_drain()
    env = FakeEnvironment(node(), pod("web-0", grace_s=5))
    verdicts = []
    for number in range(1, 4):
        while env.names("Pod"):
            env.settle(reconciler)
            env.wait(0.5)
        env.put(pod(f"web-{number}", grace_s=5))
        verdicts += [verdict for verdict in env.step(reconciler, "a").verdicts if verdict.event]

    returning = [verdict for verdict in verdicts if verdict.reason is Reason.RETURNING_PODS]
    assert {verdict.method for verdict in returning} == {Method.DRAIN}
    assert "machine" not in returning[0].message


@pytest.mark.parametrize("lost", ["memory", "answers"])
def test_losing_in_memory_state_only_costs_time(lost: str) -> None:
    env = FakeEnvironment(node(), pod(), pdb())
    env.run(manual_drain(), for_s=60)
    if lost == "memory":
        env.memories.clear()
    else:
        env.view._observations.clear()
    env.change(
        env.view._objects["PodDisruptionBudget"]["shop", "web"], status__disruptions_allowed=1
    )
    env.run(manual_drain(), for_s=40)

    assert env.names("Pod") == []


def test_pods_bound_just_before_cordon_are_one_round() -> None:
    """Four evictions are one round here, not four. Covers R1."""
    reconciler = manual_drain()
    env = FakeEnvironment(node(), pod("web-0", grace_s=600))
    env.step(reconciler, "a")
    for number in range(1, 4):
        env.put(pod(f"web-{number}", grace_s=600))
    env.run(reconciler, for_s=3)
    env.put(pod("late", grace_s=600))
    env.run(reconciler, for_s=60)

    assert {"late", "web-0"} <= set(env.names("Pod"))
    assert not {Reason.RETURNING_PODS, Reason.DRAINED} & verdict_reasons(env, reconciler)


def test_returning_pods_are_not_evicted_while_others_remain() -> None:
    """Covers R1."""
    reconciler = manual_drain()
    env = FakeEnvironment(node(), pod("slow", owners=(), grace_s=600))
    for number in range(3):
        env.put(pod(f"web-{number}"))
        env.run(reconciler, for_s=15)
        env.drop(env.view.all(PODS)["shop", f"web-{number}"])
    env.put(pod("web-3"))
    env.run(reconciler, for_s=25)
    assert "web-3" not in [effect.ref.name for effect in env.effects_by_type(Evict)]

    env.drop(env.view.all(PODS)["shop", "slow"])
    env.run(reconciler, for_s=15)
    assert "web-3" in [effect.ref.name for effect in env.effects_by_type(Evict)]


@pytest.mark.parametrize(
    ("reason", "is_skipped"),
    [("EvictionByEvictionAPI", True), ("PreemptionByScheduler", False), (None, False)],
)
def test_terminating_returning_pod_is_skipped_only_if_evicted(reason, is_skipped) -> None:
    """R1."""
    reconciler = manual_drain()
    env = FakeEnvironment(node())
    for number in range(3):
        env.put(pod(f"web-{number}"))
        env.run(reconciler, for_s=15)
        env.drop(env.view.all(PODS)["shop", f"web-{number}"])
    terminating = pod("web-3", grace_s=600, gone_by=at(645))
    env.put(terminating)
    if reason:
        target = ConditionState(type="DisruptionTarget", status="True", reason=reason)
        env.change(terminating, status__conditions=(target,))
    env.run(reconciler, for_s=15)

    assert (Reason.DRAINED in verdict_reasons(env, reconciler)) == is_skipped


def test_a_pod_does_not_count_as_returning_because_its_sibling_returns() -> None:
    staying = pod("staying")
    counts = EvictionCounts().update([staying, pod("web-0")], ())
    for number in range(8):
        counts = counts.update([staying, pod(f"web-{number + 1}")], {pod(f"web-{number}").uid})

    assert counts.get_earlier_evictions(pod("web-8")) == 8
    assert counts.get_earlier_evictions(staying) == 0


@pytest.mark.parametrize("allowed", [0, 1])
def test_a_pod_that_returns_after_its_last_eviction_stays_if_its_pdb_can_spare_it(allowed) -> None:
    """Covers R1."""
    reconciler = manual_drain()
    env = FakeEnvironment(node())
    for number in range(4):
        env.put(pod(f"web-{number}"))
        env.run(reconciler, for_s=15)
        env.drop(env.view.all(PODS)["shop", f"web-{number}"])
    env.put(pod("web-4"))
    env.put(pdb(allowed=allowed))
    env.run(reconciler, for_s=60)

    assert "web-4" not in [effect.ref.name for effect in env.effects_by_type(Evict)]
    assert (Reason.DRAINED if allowed else Reason.PDB_BLOCKED) in verdict_reasons(env, reconciler)


def returning_pair_env(reconciler: FakeReconciler) -> FakeEnvironment:
    """Two pods have returned for the third time, under a PDB that allows one disruption."""
    timing = Timing(returning_pod_retry_interval_s=600)
    env = FakeEnvironment(node(), settings=Settings(timing=timing))
    for number in range(3):
        env.put(pod(f"a-{number}"))
        env.put(pod(f"b-{number}"))
        env.run(reconciler, for_s=15)
        for bound in env.view.sorted(PODS):
            env.drop(bound)
    for obj in (pod("a-3"), pod("b-3"), pdb(allowed=1)):
        env.put(obj)
    return env


def test_returning_pods_under_restrictive_pdb_are_evicted_rarely() -> None:
    """Covers R1."""
    reconciler = manual_drain()
    env = returning_pair_env(reconciler)
    env.run(reconciler, for_s=300)
    assert "a-3" not in [effect.ref.name for effect in env.effects_by_type(Evict)]
    assert any("does not allow 2 disruptions" in event.message for event in env.events())

    env.run(reconciler, for_s=300)
    assert [effect.ref.name for effect in env.effects_by_type(Evict)].count("a-3") == 1


def test_returning_pods_are_evicted_once_pdb_allows_all() -> None:
    """Covers R1."""
    reconciler = manual_drain()
    env = returning_pair_env(reconciler)
    env.run(reconciler, for_s=60)
    env.put(pdb(allowed=2))
    env.run(reconciler, for_s=1)

    assert {"a-3", "b-3"} <= {effect.ref.name for effect in env.effects_by_type(Evict)}
