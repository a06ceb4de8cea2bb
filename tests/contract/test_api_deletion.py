"""Deletion, grace periods and finalizers, on every backend."""

from datetime import datetime
from typing import Any

import msgspec
import pytest

from tests.support.contract.api_backends import (
    WORKLOAD,
    ApiEnv,
    causes,
    exists,
    expect_api_error,
    wall,
)
from unmoor.drain.evictions import drain_plan
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import ATTACHMENTS, CONFIG_MAPS, CSI_NODES, DEPLOYMENTS, LEASES, PODS
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import DeleteOptions


def seconds_between(earlier: str, later: str) -> float:
    return (datetime.fromisoformat(later) - datetime.fromisoformat(earlier)).total_seconds()


# Immediate deletion


@pytest.mark.parametrize("kind", ["node", "node_claim", "config_map"])
async def test_object_is_deleted_immediately(env: ApiEnv, kind: str) -> None:
    ref: Ref = await getattr(env, kind)()
    uid = (await env.api.get(ref))["metadata"]["uid"]
    response = await env.delete(ref)

    assert (response["kind"], response["status"]) == ("Status", "Success")
    assert (response["details"]["name"], response["details"]["uid"]) == (ref.name, uid)
    assert not await exists(env.api, ref)


async def test_some_kinds_return_deleted_object(env: ApiEnv) -> None:
    attachment = {
        "metadata": {"name": env.name("a")},
        "spec": {"attacher": "x", "nodeName": "n", "source": {"persistentVolumeName": "v"}},
    }
    await env.create(ATTACHMENTS, attachment)
    csi = {"metadata": {"name": env.name("c")}, "spec": {"drivers": []}}
    await env.create(CSI_NODES, csi)

    for resource, stem in ((ATTACHMENTS, "a"), (CSI_NODES, "c")):
        response = await env.delete(resource.ref(env.name(stem)))
        assert response["kind"] == resource.kind
        assert "deletionTimestamp" not in response["metadata"]


async def test_deleting_missing_object_is_not_found(env: ApiEnv) -> None:
    error = await expect_api_error(env.delete(env.ref(CONFIG_MAPS, "no")))

    assert (error.code, error.reason) == (404, "NotFound")


async def test_dry_run_deletes_nothing(env: ApiEnv) -> None:
    ref = await env.node()
    response = await env.delete(ref, dry_run=True)

    assert response["status"] == "Success"
    assert await exists(env.api, ref)


# Preconditions


async def test_uid_mismatch_conflicts(env: ApiEnv) -> None:
    ref = await env.node()
    uid = (await env.api.get(ref))["metadata"]["uid"]
    error = await expect_api_error(env.delete(ref, uid="another"))

    assert (error.code, error.reason) == (409, "Conflict")
    assert error.message == (
        f'Operation cannot be fulfilled on Node "{ref.name}": the UID in the precondition '
        f"(another) does not match the UID in record ({uid}). The object might have been deleted "
        "and then recreated"
    )
    assert await exists(env.api, ref)


async def test_resource_version_mismatch_conflicts(env: ApiEnv) -> None:
    ref = await env.node_claim()
    error = await expect_api_error(env.delete(ref, resource_version="1"))

    assert (error.code, error.reason) == (409, "Conflict")
    assert error.status["details"]["kind"] == "Machine"


async def test_matching_preconditions_allow_deletion(env: ApiEnv) -> None:
    ref = await env.node_claim()
    meta = (await env.api.get(ref))["metadata"]
    await env.delete(ref, uid=meta["uid"], resource_version=meta["resourceVersion"])

    assert not await exists(env.api, ref)


async def test_preconditions_apply_to_pods(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    error = await expect_api_error(env.delete(ref, uid="another"))

    assert (error.code, error.reason) == (409, "Conflict")


# Finalizers


async def test_finalizer_blocks_deletion(env: ApiEnv) -> None:
    ref = await env.node(metadata={"finalizers": ["a.b/c"], "generation": 3})
    terminating = await env.delete(ref)
    again = await env.delete(ref)

    assert terminating["kind"] == "Node"
    assert terminating["metadata"]["deletionTimestamp"]
    assert terminating["metadata"]["deletionGracePeriodSeconds"] == 0
    assert terminating["metadata"]["generation"] == 4
    assert again == terminating


async def test_deletion_does_not_add_generation(env: ApiEnv) -> None:
    ref = await env.node(metadata={"finalizers": ["a.b/c"]})

    assert "generation" not in (await env.delete(ref))["metadata"]


async def test_removing_last_finalizer_deletes_object(env: ApiEnv) -> None:
    ref = await env.node_claim(metadata={"finalizers": ["a.b/c", "a.b/d"]})
    terminating = await env.delete(ref)
    one_left = await env.api.patch(ref, {"metadata": {"finalizers": ["a.b/d"]}})
    last = await env.api.patch(ref, {"metadata": {"finalizers": None}})

    assert one_left["metadata"]["generation"] == terminating["metadata"]["generation"] == 2
    assert last["metadata"]["resourceVersion"] == one_left["metadata"]["resourceVersion"]
    assert "finalizers" not in last["metadata"]
    assert not await exists(env.api, ref)


async def test_last_finalizer_can_be_removed_through_status(env: ApiEnv) -> None:
    ref = await env.node(metadata={"finalizers": ["a.b/c"]})
    await env.delete(ref)
    await env.api.patch(ref, {"metadata": {"finalizers": None}}, subresource="status")

    assert not await exists(env.api, ref)


async def test_terminating_object_can_be_updated(env: ApiEnv) -> None:
    ref = await env.node(metadata={"finalizers": ["a.b/c"]})
    await env.delete(ref)
    edited = await env.api.patch(ref, {"spec": {"unschedulable": True}})

    assert edited["spec"]["unschedulable"] is True
    assert edited["metadata"]["deletionTimestamp"]


async def test_deletion_timestamp_cannot_be_cleared(env: ApiEnv) -> None:
    ref = await env.node_claim(metadata={"finalizers": ["a.b/c"]})
    terminating = await env.delete(ref)
    cleared: JSON = {"deletionTimestamp": None, "deletionGracePeriodSeconds": None}
    after = await env.api.patch(ref, {"metadata": cleared})

    assert after == terminating


async def test_finalizer_cannot_be_added_to_terminating_object(env: ApiEnv) -> None:
    ref = await env.node(metadata={"finalizers": ["a.b/c"]})
    await env.delete(ref)
    error = await expect_api_error(
        env.api.patch(ref, {"metadata": {"finalizers": ["a.b/c", "a.b/d"]}})
    )

    assert (error.code, error.reason) == (422, "Invalid")
    assert error.message == (
        f'Node "{ref.name}" is invalid: metadata.finalizers: Forbidden: no new finalizers can be '
        'added if the object is being deleted, found new finalizers []string{"a.b/d"}'
    )
    assert causes(error) == [("FieldValueForbidden", "metadata.finalizers")]


# Pods


async def test_running_pod_gets_grace_period(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running", spec={"terminationGracePeriodSeconds": 90})
    terminating = await env.delete(ref)
    meta = terminating["metadata"]

    assert meta["deletionGracePeriodSeconds"] == 90
    assert seconds_between(meta["creationTimestamp"], meta["deletionTimestamp"]) >= 90
    assert meta["generation"] == 2
    assert await env.api.get(ref) == terminating


@pytest.mark.parametrize(("grace_s", "expected_s"), [(60, 30), (30, 30), (5, 5), (None, 30)])
async def test_second_deletion_only_shortens_grace_period(
    env: ApiEnv, grace_s: int | None, expected_s: int
) -> None:
    ref = await env.pod(phase="Running")
    first = (await env.delete(ref))["metadata"]
    second = (await env.delete(ref, grace_s=grace_s))["metadata"]
    shortened_s = seconds_between(second["deletionTimestamp"], first["deletionTimestamp"])

    assert second["deletionGracePeriodSeconds"] == expected_s
    assert shortened_s == 30 - expected_s
    assert second["generation"] == first["generation"]


@pytest.mark.slow
async def test_shortened_grace_period_counts_from_first_deletion(env: ApiEnv) -> None:
    late, timely = [await env.pod(name, phase="Running") for name in ("late", "timely")]
    first = (await env.delete(late))["metadata"]
    pod = msgspec.convert(await env.delete(timely), PODS.type)
    await SystemClock().sleep(3)

    over = (await env.delete(late, grace_s=2))["metadata"]
    assert over["deletionGracePeriodSeconds"] == 1
    assert seconds_between(over["deletionTimestamp"], first["deletionTimestamp"]) <= 27

    now = wall()
    kept = await env.delete(timely, grace_s=drain_plan.get_shortened_grace_s(pod, 10, now))
    assert 9 <= seconds_between(now.isoformat(), kept["metadata"]["deletionTimestamp"]) <= 10


async def test_second_deletion_of_finished_pod_keeps_requested_period(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.delete(ref)
    await env.set_status(ref, {"phase": "Succeeded"})

    assert (await env.delete(ref, grace_s=20))["metadata"]["deletionGracePeriodSeconds"] == 20


async def test_zero_grace_period_deletes_immediately(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    last = await env.delete(ref, grace_s=0)

    assert last["kind"] == "Pod"
    assert last["metadata"]["deletionGracePeriodSeconds"] == 0
    assert not await exists(env.api, ref)


async def test_zero_grace_deletion_removes_terminating_pod(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.delete(ref)
    await env.delete(ref, grace_s=0)

    assert not await exists(env.api, ref)


@pytest.mark.parametrize("phase", ["", "Succeeded", "Failed"])
async def test_unbound_or_terminal_pod_is_deleted_immediately(env: ApiEnv, phase: str) -> None:
    ref = await env.pod(phase=phase)
    last = await env.delete(ref)

    assert last["metadata"]["deletionGracePeriodSeconds"] == 0
    assert not await exists(env.api, ref)


async def test_bound_pending_pod_gets_grace_period(env: ApiEnv) -> None:
    ref = await env.pod(spec={"nodeName": "n"})

    assert (await env.delete(ref))["metadata"]["deletionGracePeriodSeconds"] == 30


async def test_negative_grace_period_becomes_one_second(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")

    assert (await env.delete(ref, grace_s=-1))["metadata"]["deletionGracePeriodSeconds"] == 1


async def test_finalizer_blocks_zero_grace_pod_deletion(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running", metadata={"finalizers": ["a.b/c"]})
    terminating = await env.delete(ref, grace_s=0)
    await env.api.patch(ref, {"metadata": {"finalizers": None}})

    assert terminating["metadata"]["finalizers"] == ["a.b/c"]
    assert not await exists(env.api, ref)


async def test_removing_finalizers_does_not_skip_grace_period(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running", metadata={"finalizers": ["a.b/c"]})
    await env.delete(ref)
    await env.api.patch(ref, {"metadata": {"finalizers": None}})

    assert await exists(env.api, ref)


async def test_dry_run_pod_deletion_changes_nothing(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    before = await env.api.get(ref)
    response = await env.delete(ref, dry_run=True)

    assert response["metadata"]["deletionGracePeriodSeconds"] == 30
    assert await env.api.get(ref) == before


# Propagation


@pytest.mark.parametrize(
    ("policy", "finalizer"), [("Foreground", "foregroundDeletion"), ("Orphan", "orphan")]
)
async def test_propagation_policy_adds_finalizer(env: ApiEnv, policy: Any, finalizer: str) -> None:
    ref = await env.node_claim()
    terminating = await env.delete(ref, propagation=policy)

    assert terminating["metadata"]["finalizers"] == [finalizer]
    assert terminating["metadata"]["deletionTimestamp"]
    assert await exists(env.api, ref)


async def test_background_propagation_adds_no_finalizer(env: ApiEnv) -> None:
    await env.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": WORKLOAD})
    await env.delete(env.ref(DEPLOYMENTS, "web"), propagation="Background")

    assert not await exists(env.api, env.ref(DEPLOYMENTS, "web"))


async def test_propagation_policy_removes_other_policy_finalizer(env: ApiEnv) -> None:
    ref = await env.config_map(finalizers=["orphan", "a.b/c"])
    terminating = await env.delete(ref, propagation="Foreground")

    assert sorted(terminating["metadata"]["finalizers"]) == ["a.b/c", "foregroundDeletion"]


async def test_foreground_deletion_of_unbound_pod(env: ApiEnv) -> None:
    ref = await env.pod()
    terminating = await env.delete(ref, propagation="Foreground")

    assert terminating["metadata"]["finalizers"] == ["foregroundDeletion"]
    assert terminating["metadata"]["deletionGracePeriodSeconds"] == 0


async def test_second_propagation_policy_replaces_first(env: ApiEnv) -> None:
    ref = await env.node_claim()
    await env.delete(ref, propagation="Foreground")
    again = await env.delete(ref, propagation="Orphan")

    assert again["metadata"]["finalizers"] == ["orphan"]


async def test_lease_ignores_grace_period(env: ApiEnv) -> None:
    await env.create(LEASES, {"metadata": {"name": "l"}, "spec": {"holderIdentity": "me"}})
    response = await env.api.delete(env.ref(LEASES, "l"), DeleteOptions(grace_s=30))

    assert response["status"] == "Success"


async def test_reused_name_gets_new_uid(env: ApiEnv) -> None:
    ref = await env.pod()
    first = (await env.api.get(ref))["metadata"]["uid"]
    await env.delete(ref)
    await env.pod()

    assert (await env.api.get(env.ref(PODS, "pod")))["metadata"]["uid"] != first
