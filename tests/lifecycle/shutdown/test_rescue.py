"""The checks of ``unmoor rescue``, and the outlook for a lost node."""

import pytest

from tests.support.builders import NOW, replace_fields
from tests.support.lifecycle import lost_node
from tests.support.lifecycle.environment import FakeEnvironment
from unmoor.lifecycle.shutdown.rescue import RescueRequest, assess
from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint, Toleration
from unmoor.model.core.workload import StatefulSet, StatefulSetSpec, StatefulSetStatus
from unmoor.policy.shutdown import out_of_service_taint, power_state
from unmoor.policy.shutdown.non_graceful import describe_next_steps, get_lost_node_status
from unmoor.policy.shutdown.out_of_service_taint import TAINT

REMOVE = RescueRequest(removes_taint=True)
NO_SCHEDULE = replace_fields(TAINT, effect="NoSchedule")
UNREACHABLE = Taint(key=names.UNREACHABLE, effect="NoExecute", time_added=NOW)
DEFAULT = (Toleration(key=names.UNREACHABLE, operator="Exists", toleration_seconds=300),)
ALL = (Toleration(operator="Exists"),)


def run(
    env: FakeEnvironment,
    request: RescueRequest = RescueRequest(),
    heartbeat: power_state.LeaseHeartbeat | None = None,
) -> str:
    """Run as a new process until no effect is due; return the state and the last check."""
    env.restart()
    while True:
        node = lost_node.get_node(env)
        heartbeat = power_state.update_heartbeat(env.view, node, heartbeat, env.moment)
        progress = assess(env.view, node, request, heartbeat, env.moment)
        if not progress.effects:
            return f"{progress.state} {progress.checks[-1].name}"
        for effect in progress.effects:
            env.apply(effect)


@pytest.mark.parametrize("state", ["running", "pending", "stopping", "shutting-down", None])
def test_refuses_running_restarting_or_unknown_instance(state: str | None) -> None:
    env = lost_node.make_env(state=state)

    assert run(env) == "refused powered-off"
    assert not lost_node.is_tainted(env)


def test_no_check_can_be_skipped() -> None:
    assert run(lost_node.make_env(lost_node.lost_node("True"))) == "refused node-not-ready"
    assert run(lost_node.make_env(lost_node.lease(-1))) == "checking kubelet-silent"
    assert (
        run(lost_node.make_env(), heartbeat=power_state.LeaseHeartbeat(NOW, 0))
        == "refused kubelet-silent"
    )
    assert (
        run(lost_node.make_env(lost_node.lost_node(provider_id="gce://a"))) == "refused powered-off"
    )
    assert run(lost_node.make_env(), REMOVE) == "untainted taint-removed"


def test_the_taint_is_removed_on_request_after_pods_moved_and_the_node_recovered() -> None:
    meta = ObjectMeta(name="db", namespace="shop", uid="db")
    db = StatefulSet(metadata=meta, spec=StatefulSetSpec(replicas=1))
    env = lost_node.make_env(
        lost_node.lost_node(is_ours=False), db, lost_node.db(), *lost_node.VOLUME
    )

    assert run(env) == run(env, REMOVE) == "moving pods-gone"
    assert out_of_service_taint.get_controller_taint(lost_node.get_node(env)) is None
    env.drop(lost_node.db())
    assert run(env, REMOVE) == "moving volumes-detached"
    env.drop(lost_node.ATTACHMENT)
    assert run(env, REMOVE) == "moving workloads-ready"
    env.change(db, status=StatefulSetStatus(ready_replicas=1))
    assert run(env) == "moved node-recovered"
    assert run(env, REMOVE) == "refused node-recovered"
    lost_node.set_ready(env, "True")
    assert run(env) == "recovered node-recovered"
    assert run(env, REMOVE) == "untainted taint-removed"


@pytest.mark.parametrize("renewed_s", [-60, -1])
def test_stops_when_tainted_instance_is_running(renewed_s: int) -> None:
    node = lost_node.lost_node(taints=(TAINT,))
    env = lost_node.make_env(node, lost_node.db(), lost_node.lease(renewed_s), state="running")

    assert run(env) == "refused powered-off"


def test_stops_when_tainted_node_renews_its_lease() -> None:
    env = lost_node.make_env(lost_node.lost_node(taints=(TAINT,)), lost_node.db())

    assert run(env, heartbeat=power_state.LeaseHeartbeat(NOW, 0)) == "refused powered-off"


@pytest.mark.parametrize("ready", ["True", "False", "Unknown"])
def test_a_node_that_is_back_is_untainted_though_a_workload_needs_it(ready: str) -> None:
    db = StatefulSet(metadata=ObjectMeta(name="db", namespace="shop", uid="db"))
    env = lost_node.make_env(db, lost_node.db())
    run(env)
    env.drop(lost_node.db())
    assert run(env, REMOVE) == "moving workloads-ready"
    env.put(lost_node.lease(-1))
    assert run(env, REMOVE) == "checking node-recovered"
    lost_node.set_ready(env, ready)

    assert run(env, REMOVE, power_state.LeaseHeartbeat(NOW, 0)) == "untainted taint-removed"


def test_no_execute_can_follow_no_schedule() -> None:
    env = lost_node.make_env(lost_node.db())
    run(env, RescueRequest(effect="NoSchedule"))
    run(env)

    assert [taint.effect for taint in lost_node.get_node(env).spec.taints] == [
        "NoSchedule",
        "NoExecute",
    ]


@pytest.mark.parametrize(
    ("taint", "pod", "of_pod", "of_volume"),
    [
        (
            UNREACHABLE,
            lost_node.db(tolerations=DEFAULT),
            "at 2024-05-01T12:05:00Z",
            "force detached 6 minutes",
        ),
        (
            UNREACHABLE,
            lost_node.db(gone_by=NOW),
            "stuck until",
            "unmoor rescue node/a --cloud simulated",
        ),
        (TAINT, lost_node.db(tolerations=DEFAULT), "at 2024-05-01T12:00:00Z", "as soon as"),
        (TAINT, lost_node.db(tolerations=ALL), "taint is tolerated", "a pod that is not deleted"),
        (TAINT, lost_node.db(tolerations=ALL, gone_by=NOW), "force deleted", "as soon as"),
        (
            NO_SCHEDULE,
            lost_node.db(),
            "not deleted by effect NoSchedule",
            "a pod that is not deleted",
        ),
        (NO_SCHEDULE, lost_node.db(gone_by=NOW), "force deleted", "as soon as"),
    ],
)
def test_outlook_for_pods_and_volumes(taint: Taint, pod: Pod, of_pod: str, of_volume: str) -> None:
    """The next steps say what will happen to a lost node's pods and volumes, and when.

    Covers R25.
    """
    env = lost_node.make_env(lost_node.lost_node(taints=(taint,)), pod, *lost_node.VOLUME)

    first, second = describe_next_steps(
        get_lost_node_status(env.view, lost_node.get_node(env), env.moment)
    )

    assert "(shop/db-0)" in first
    assert of_pod in first
    assert of_volume in second
