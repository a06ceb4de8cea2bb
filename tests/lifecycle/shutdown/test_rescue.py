"""The checks of the manual procedure, and what is said of a lost node."""

import pytest

from tests.builders import NOW, changed
from tests.lifecycle.driver import World
from tests.lifecycle.shutdown import lost
from unmoor.lifecycle.shutdown.rescue import Request, assess
from unmoor.model import names
from unmoor.model.base import ObjectMeta
from unmoor.model.pod import Pod
from unmoor.model.taint import Taint, Toleration
from unmoor.model.workload import StatefulSet, StatefulSetStatus, WorkloadSpec
from unmoor.policy.shutdown import power, taint_record
from unmoor.policy.shutdown.situation import outlook, situation_of
from unmoor.policy.shutdown.taint_record import TAINT

REMOVE = Request(removes_taint=True)
NO_SCHEDULE = changed(TAINT, effect="NoSchedule")
UNREACHABLE = Taint(key=names.UNREACHABLE, effect="NoExecute", time_added=NOW)
DEFAULT = (Toleration(key=names.UNREACHABLE, operator="Exists", toleration_seconds=300),)
ALL = (Toleration(operator="Exists"),)


def run(world: World, request: Request = Request(), beat: power.Heartbeat | None = None) -> str:
    """As a new process would: the state at which it has no more to do, and its last check."""
    world.restart()
    while True:
        node = lost.node_in(world)
        beat = power.heartbeat(world.view, node, beat, world.moment)
        progress = assess(world.view, node, request, beat, world.moment)
        if not progress.effects:
            return f"{progress.state} {progress.checks[-1].name}"
        for effect in progress.effects:
            world.act(effect)


@pytest.mark.parametrize("state", ["running", "pending", "stopping", "shutting-down", None])
def test_it_refuses_a_machine_that_is_running_restarting_or_unknown(state: str | None) -> None:
    world = lost.world(state=state)

    assert run(world) == "refused powered-off"
    assert not lost.is_tainted(world)


def test_no_step_can_be_skipped_whatever_the_cloud_says() -> None:
    assert run(lost.world(lost.node("True"))) == "refused node-not-ready"
    assert run(lost.world(lost.lease(-1))) == "checking kubelet-silent"
    assert run(lost.world(), beat=power.Heartbeat(NOW, 0)) == "refused kubelet-silent"
    assert run(lost.world(lost.node(provider_id="gce://a"))) == "refused powered-off"
    assert run(lost.world(), REMOVE) == "untainted taint-removed"


def test_the_taint_is_removed_on_request_after_pods_moved_and_the_node_recovered() -> None:
    meta = ObjectMeta(name="db", namespace="shop", uid="db")
    db = StatefulSet(metadata=meta, spec=WorkloadSpec(replicas=1))
    world = lost.world(lost.node(is_ours=False), db, lost.db(), *lost.VOLUME)

    assert run(world) == run(world, REMOVE) == "moving pods-gone"
    assert taint_record.automatic(lost.node_in(world)) is None
    world.drop(lost.db())
    assert run(world, REMOVE) == "moving volumes-detached"
    world.drop(lost.ATTACHMENT)
    assert run(world, REMOVE) == "moving workloads-ready"
    world.change(db, status=StatefulSetStatus(ready_replicas=1))
    assert run(world) == "moved node-recovered"
    assert run(world, REMOVE) == "refused node-recovered"
    lost.report(world, "True")
    assert run(world) == "recovered node-recovered"
    assert run(world, REMOVE) == "untainted taint-removed"


@pytest.mark.parametrize("renewed_s", [-60, -1])
def test_it_stops_when_a_tainted_machine_runs(renewed_s: int) -> None:
    node = lost.node(taints=(TAINT,))
    world = lost.world(node, lost.db(), lost.lease(renewed_s), state="running")

    assert run(world) == "refused powered-off"


def test_it_stops_when_the_kubelet_of_a_tainted_node_renews_its_lease() -> None:
    world = lost.world(lost.node(taints=(TAINT,)), lost.db())

    assert run(world, beat=power.Heartbeat(NOW, 0)) == "refused powered-off"


@pytest.mark.parametrize("ready", ["True", "False", "Unknown"])
def test_a_node_that_is_back_is_untainted_though_a_workload_needs_it(ready: str) -> None:
    db = StatefulSet(metadata=ObjectMeta(name="db", namespace="shop", uid="db"))
    world = lost.world(db, lost.db())
    run(world)
    world.drop(lost.db())
    assert run(world, REMOVE) == "moving workloads-ready"
    world.put(lost.lease(-1))
    assert run(world, REMOVE) == "checking node-recovered"
    lost.report(world, ready)

    assert run(world, REMOVE, power.Heartbeat(NOW, 0)) == "untainted taint-removed"


def test_no_execute_can_follow_no_schedule() -> None:
    world = lost.world(lost.db())
    run(world, Request(effect="NoSchedule"))
    run(world)

    assert [one.effect for one in lost.node_in(world).spec.taints] == ["NoSchedule", "NoExecute"]


@pytest.mark.parametrize(
    ("taint", "pod", "of_pod", "of_volume"),
    [
        (UNREACHABLE, lost.db(tolerations=DEFAULT), "at 2024-05-01T12:05:00Z", "by force 6 min"),
        (
            UNREACHABLE,
            lost.db(gone_by=NOW),
            "stuck until",
            "unmoor rescue node/a --cloud simulated",
        ),
        (TAINT, lost.db(tolerations=DEFAULT), "at 2024-05-01T12:00:00Z", "as soon as"),
        (TAINT, lost.db(tolerations=ALL), "tolerating", "a pod that stays"),
        (TAINT, lost.db(tolerations=ALL, gone_by=NOW), "force deleted", "as soon as"),
        (NO_SCHEDULE, lost.db(), "not deleted by effect NoSchedule", "a pod that stays"),
        (NO_SCHEDULE, lost.db(gone_by=NOW), "force deleted", "as soon as"),
    ],
)
def test_r25_what_happens_next(taint: Taint, pod: Pod, of_pod: str, of_volume: str) -> None:
    world = lost.world(lost.node(taints=(taint,)), pod, *lost.VOLUME)

    first, second = outlook(situation_of(world.view, lost.node_in(world), world.moment))

    assert "(shop/db-0)" in first
    assert of_pod in first
    assert of_volume in second
