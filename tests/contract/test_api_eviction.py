"""The Eviction API and PDBs, on every backend."""

from typing import Any

import msgspec
import pytest

from tests.support.contract.api_backends import ApiEnv, exists, expect_api_error
from unmoor.drain.pdbs import pdb_checks
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import PDBS, PODS

PDB_VIOLATION = "Cannot evict pod as it would violate the pod's disruption budget."


def cause_messages(status: JSON) -> list[str]:
    return [cause["message"] for cause in status["details"]["causes"]]


async def is_deleted_or_terminating(env: ApiEnv, name: str = "pod") -> bool:
    ref = env.ref(PODS, name)
    if not await exists(env.api, ref):
        return True
    return "deletionTimestamp" in (await env.api.get(ref))["metadata"]


# Allowed evictions


async def test_pod_without_pdb_is_evicted(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    response = await env.evict(ref)
    pod = await env.api.get(ref)

    assert (response["kind"], response["status"]) == ("Status", "Success")
    assert pod["metadata"]["deletionGracePeriodSeconds"] == 30
    target = next(
        condition
        for condition in pod["status"]["conditions"]
        if condition["type"] == "DisruptionTarget"
    )
    assert (target["status"], target["reason"]) == ("True", "EvictionByEvictionAPI")


async def test_eviction_consumes_last_disruption(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    pdb = await env.pdb(disruptionsAllowed=1)
    await env.evict(ref)
    status = (await env.api.get(pdb))["status"]

    assert status["disruptionsAllowed"] == 0
    assert list(status["disruptedPods"]) == ["pod"]
    [condition] = status["conditions"]
    assert (condition["type"], condition["status"], condition["reason"]) == (
        "DisruptionAllowed",
        "False",
        "InsufficientPods",
    )
    assert await is_deleted_or_terminating(env)


async def test_eviction_consumes_exactly_one_disruption(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    pdb = await env.pdb(disruptionsAllowed=3)
    await env.evict(ref)
    status = (await env.api.get(pdb))["status"]

    assert status["disruptionsAllowed"] == 2
    assert "conditions" not in status


async def test_eviction_honours_grace_period(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.evict(ref, gracePeriodSeconds=7)

    assert (await env.api.get(ref))["metadata"]["deletionGracePeriodSeconds"] == 7


async def test_zero_grace_period_deletes_immediately(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.evict(ref, gracePeriodSeconds=0)

    assert not await exists(env.api, ref)


@pytest.mark.parametrize("options", [{"dry_run": True}, {"dryRun": ["All"]}])
async def test_dry_run_consumes_no_disruption(env: ApiEnv, options: Any) -> None:
    ref = await env.pod(phase="Running")
    pdb = await env.pdb()
    before = await env.api.get(pdb)
    response = await env.evict(ref, **options)

    assert response["status"] == "Success"
    assert await env.api.get(pdb) == before
    assert not await is_deleted_or_terminating(env)


async def test_dry_run_still_checks_pdb(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0)

    assert (await expect_api_error(env.evict(ref, dry_run=True))).code == 429


@pytest.mark.parametrize("phase", ["", "Pending", "Succeeded", "Failed"])
async def test_non_running_pod_skips_pdb(env: ApiEnv, phase: str) -> None:
    ref = await env.pod(phase=phase)
    pdb = await env.pdb(disruptionsAllowed=0)
    before = await env.api.get(pdb)
    await env.evict(ref)

    assert await is_deleted_or_terminating(env)
    assert await env.api.get(pdb) == before


async def test_terminating_pod_skips_pdb(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0)
    await env.delete(ref)
    response = await env.evict(ref)

    assert response["status"] == "Success"


async def test_non_matching_pdb_is_ignored(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0, spec={"selector": {"matchLabels": {"a": "b"}}})

    assert (await env.evict(ref))["status"] == "Success"


async def test_pdb_without_selector_matches_nothing(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0, spec={"selector": None})

    assert (await env.evict(ref))["status"] == "Success"


# Unhealthy pods


async def create_unready_pod(env: ApiEnv) -> Any:
    ref = await env.pod(phase="Running")
    await env.set_status(ref, {"conditions": [{"type": "Ready", "status": "False"}]})
    return ref


async def test_unready_pod_of_healthy_pdb_consumes_no_disruption(env: ApiEnv) -> None:
    ref = await create_unready_pod(env)
    pdb = await env.pdb(disruptionsAllowed=0, currentHealthy=1, desiredHealthy=1)
    before = await env.api.get(pdb)
    await env.evict(ref)

    assert await is_deleted_or_terminating(env)
    assert await env.api.get(pdb) == before


async def test_unready_pod_of_healthy_pdb_ignores_stale_status(env: ApiEnv) -> None:
    ref = await create_unready_pod(env)
    await env.pdb(lag=True, disruptionsAllowed=0, currentHealthy=1, desiredHealthy=1)

    assert (await env.evict(ref))["status"] == "Success"


async def test_unready_pod_of_unhealthy_pdb_is_blocked(env: ApiEnv) -> None:
    ref = await create_unready_pod(env)
    await env.pdb(disruptionsAllowed=0, currentHealthy=0, desiredHealthy=1)

    assert (await expect_api_error(env.evict(ref))).code == 429


async def test_unready_pod_is_blocked_when_desired_healthy_is_zero(env: ApiEnv) -> None:
    ref = await create_unready_pod(env)
    await env.pdb(disruptionsAllowed=0, currentHealthy=0, desiredHealthy=0)

    assert (await expect_api_error(env.evict(ref))).code == 429


async def test_always_allow_evicts_unready_pod(env: ApiEnv) -> None:
    ref = await create_unready_pod(env)
    await env.pdb(
        lag=True,
        disruptionsAllowed=0,
        currentHealthy=0,
        desiredHealthy=1,
        spec={"unhealthyPodEvictionPolicy": "AlwaysAllow"},
    )

    assert (await env.evict(ref))["status"] == "Success"


async def test_always_allow_does_not_apply_to_ready_pod(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    policy = {"unhealthyPodEvictionPolicy": "AlwaysAllow"}
    await env.pdb(disruptionsAllowed=0, spec=policy)

    assert (await expect_api_error(env.evict(ref))).code == 429


# Rejected evictions


@pytest.mark.parametrize(
    ("current", "desired", "reason"),
    [
        (0, 1, "needs 1 healthy pods and has 0 currently"),
        (1, 1, "needs 1 healthy pods and has 1 currently"),
        (2, 1, "does not allow evicting pods currently"),
    ],
)
async def test_exhausted_pdb_returns_429(
    env: ApiEnv, current: int, desired: int, reason: str
) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0, currentHealthy=current, desiredHealthy=desired)
    error = await expect_api_error(env.evict(ref))

    assert (error.code, error.reason) == (429, "TooManyRequests")
    assert error.message == PDB_VIOLATION
    assert error.retry_after_s is None
    assert cause_messages(error.status) == [f"The disruption budget budget {reason}"]
    assert error.status["details"]["causes"][0]["reason"] == "DisruptionBudget"
    assert not await is_deleted_or_terminating(env)


async def test_pdb_sync_failure_is_reported(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    condition = {
        "type": "DisruptionAllowed",
        "status": "False",
        "reason": "SyncFailed",
        "message": "no controller",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
    await env.pdb(disruptionsAllowed=0, conditions=[condition])
    error = await expect_api_error(env.evict(ref))

    [reason] = cause_messages(error.status)
    assert reason == (
        "The disruption budget budget does not allow evicting pods currently because it failed "
        "sync: no controller"
    )


async def test_stale_pdb_status_returns_retry_after(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(lag=True)
    error = await expect_api_error(env.evict(ref))

    assert (error.code, error.reason, error.message) == (429, "TooManyRequests", PDB_VIOLATION)
    assert error.retry_after_s == 10
    assert cause_messages(error.status) == [
        "The disruption budget budget is still being processed by the server."
    ]


async def test_multiple_pdbs_return_500(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb("one")
    await env.pdb("two")
    error = await expect_api_error(env.evict(ref))

    assert error.code == 500
    assert error.message == (
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not "
        "support."
    )


async def test_missing_pod_is_not_found(env: ApiEnv) -> None:
    error = await expect_api_error(env.evict(env.ref(PODS, "no")))

    assert (error.code, error.reason) == (404, "NotFound")
    assert error.message == 'pods "no" not found'


async def test_mismatched_name_is_rejected(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "other"}}
    error = await expect_api_error(env.api.create(ref, body, subresource="eviction"))

    assert (error.code, error.reason) == (400, "BadRequest")


@pytest.mark.parametrize("field", ["uid", "resourceVersion"])
async def test_failed_precondition_conflicts(env: ApiEnv, field: str) -> None:
    ref = await env.pod(phase="Running")
    error = await expect_api_error(env.evict(ref, preconditions={field: "1"}))

    assert (error.code, error.reason) == (409, "Conflict")
    assert not await is_deleted_or_terminating(env)


@pytest.mark.parametrize("phase", ["", "Succeeded"])
async def test_preconditions_apply_when_pdb_is_skipped(env: ApiEnv, phase: str) -> None:
    ref = await env.pod(phase=phase)
    error = await expect_api_error(env.evict(ref, preconditions={"uid": "another"}))

    assert (error.code, error.reason) == (409, "Conflict")
    assert await exists(env.api, ref)


async def test_matching_preconditions_allow_eviction(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    meta = (await env.api.get(ref))["metadata"]
    preconditions = {"uid": meta["uid"], "resourceVersion": meta["resourceVersion"]}
    await env.evict(ref, preconditions=preconditions)

    assert await is_deleted_or_terminating(env)


async def test_disruption_is_consumed_before_uid_check(env: ApiEnv) -> None:
    """A known kube-apiserver flaw: the PDB is decremented although the eviction fails."""
    ref = await env.pod(phase="Running")
    pdb = await env.pdb(disruptionsAllowed=1)
    await expect_api_error(env.evict(ref, preconditions={"uid": "another"}))

    assert (await env.api.get(pdb))["status"]["disruptionsAllowed"] == 0


POD_STATES = {
    "pending": ("Pending", "False"),
    "finished": ("Succeeded", "False"),
    "terminating": ("Running", "True"),
    "ready": ("Running", "True"),
    "unready": ("Running", "False"),
    "unknown": ("Unknown", "Unknown"),
}
FAILED_SYNC = {
    "type": "DisruptionAllowed",
    "status": "False",
    "reason": "SyncFailed",
    "message": "no controller",
    "lastTransitionTime": "2026-01-01T00:00:00Z",
}
EXHAUSTED = {"disruptionsAllowed": 0, "currentHealthy": 1}
PDB_STATES: dict[str, list[JSON]] = {
    "allows": [{}],
    "just met": [EXHAUSTED],
    "not met": [EXHAUSTED | {"desiredHealthy": 2}],
    "needs none": [EXHAUSTED | {"currentHealthy": 0, "desiredHealthy": 0}],
    "needs none and allows": [{"desiredHealthy": 0}],
    "stale": [{"lag": True}],
    "stale and needs none": [{"lag": True, "desiredHealthy": 0}],
    "never synced": [EXHAUSTED | {"lag": True, "desiredHealthy": 0, "conditions": [FAILED_SYNC]}],
    "failed after a sync": [EXHAUSTED | {"conditions": [FAILED_SYNC]}],
    "backlog": [{"disruptedPods": {f"p{i}": "2026-01-01T00:00:00Z" for i in range(2001)}}],
    "two": [{}, {}],
}


@pytest.mark.parametrize("policy", ["IfHealthyBudget", "AlwaysAllow"])
@pytest.mark.parametrize("pdb_state", PDB_STATES)
async def test_prediction_agrees_with_server(env: ApiEnv, pdb_state: str, policy: str) -> None:
    refs = [
        await env.pdb(f"budget-{i}", spec={"unhealthyPodEvictionPolicy": policy}, **status)
        for i, status in enumerate(PDB_STATES[pdb_state])
    ]
    for name, (phase, ready) in POD_STATES.items():
        ref = await env.pod(name, phase=phase)
        await env.set_status(ref, {"conditions": [{"type": "Ready", "status": ready}]})
        if name == "terminating":
            await env.delete(ref)
        pod = msgspec.convert(await env.api.get(ref), PODS.type)
        pdbs = tuple([msgspec.convert(await env.api.get(pdb), PDBS.type) for pdb in refs])
        if pdb_checks.is_blocked_by_pdbs(pod, pdbs):
            assert (await expect_api_error(env.evict(ref))).code in {403, 429, 500}, name
            continue
        await env.evict(ref)
        allowed = (await env.api.get(refs[0]))["status"]["disruptionsAllowed"]
        assert pdbs[0].status.disruptions_allowed - allowed == pdbs[0].is_consumed_by(pod), name


async def test_other_pdb_condition_is_reported(env: ApiEnv) -> None:
    ref = await env.pod(phase="Running")
    await env.pdb(disruptionsAllowed=0, conditions=[FAILED_SYNC | {"reason": "Other"}])
    [reason] = cause_messages((await expect_api_error(env.evict(ref))).status)

    assert reason.endswith("does not allow evicting pods currently (Other): no controller")
