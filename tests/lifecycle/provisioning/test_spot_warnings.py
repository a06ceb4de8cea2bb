"""The pass after a spot warning leaves out the pods that were unschedulable before it."""

from msgspec.structs import replace

from tests.support import builders
from tests.support.lifecycle.pending_pods import node_pool, pending_pod, provisioned_env
from tests.support.lifecycle.reconcilers import PROVISIONING
from unmoor.lifecycle.provisioning.controller import MAX_RETRY_DELAY_S
from unmoor.model import names
from unmoor.steps.effects import Nominate

BATCH = replace(builders.REPLICA_SET, name="batch", uid="uid-batch")


def build_env(owner=BATCH):
    """Pod "stuck" has been found unschedulable, and since then its pool has become suitable."""
    env = provisioned_env(
        pending_pod("stuck", owners=[owner], spec={"nodeSelector": {"team": "batch"}})
    )
    env.put(node_pool(labels={"team": "batch"}))
    return env


def warn(env, name):
    """Reclaim a node with one pod, and return the pods for which the next pass finds a place."""
    reclaim = {names.RECLAIM_AT: builders.at(600).isoformat()}
    deleted = {"deleted_at": builders.NOW}
    env.put(builders.node(name, **deleted))
    env.put(builders.node_claim(f"m-{name}", node_name=name, annotations=reclaim, **deleted))
    env.put(pending_pod(f"web-{name}", on=name))
    return list_nominated(env.step(PROVISIONING, "all"))


def list_nominated(step):
    nominations = (e.nominations for e in step.effects if isinstance(e, Nominate))
    return {name for targets in nominations for pods in targets.values() for _, name in pods}


def test_a_stuck_pod_is_skipped_after_a_warning_and_retried_at_its_usual_time():
    env = build_env()
    retry_at = env.memories[PROVISIONING.name, "all"].retry_at

    assert warn(env, "a") == {"web-a"}
    env.wait(retry_at - env.moment.mono)
    assert "stuck" in list_nominated(env.step(PROVISIONING, "all"))


def test_a_stuck_pod_of_the_warned_workload_is_planned_at_once():
    assert warn(build_env(builders.REPLICA_SET), "a") == {"web-a", "stuck"}


def test_a_series_of_warnings_does_not_keep_a_stuck_pod_from_its_retry():
    env = build_env()

    env.wait(MAX_RETRY_DELAY_S / 2)
    assert "stuck" not in warn(env, "a")
    env.wait(MAX_RETRY_DELAY_S)
    assert "stuck" in warn(env, "b")
