"""API effects: error translation, storing responses, and reading back after failures."""

import asyncio
import json

import pytest

from tests.support.builders import NOW
from tests.support.runtime.interpreter_harness import DELETING_META, InterpreterHarness, cordon
from tests.support.runtime.scripted_api import (
    Fault,
    LostResponse,
    SlowRequest,
    advance_time,
    api_error,
)
from unmoor.kube.errors import error_from_response
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import CloudError, PortError, Unreachable
from unmoor.sim.virtual_time import run
from unmoor.steps.effects import AnyEffect, Create, Delete, Evict, Observe, Patch

# Error translation

PROBLEMS: list[tuple[PortError, ProblemKind]] = [
    (api_error(400, "BadRequest"), ProblemKind.INVALID),
    (api_error(401, "Unauthorized"), ProblemKind.FORBIDDEN),
    (api_error(403, "Forbidden"), ProblemKind.FORBIDDEN),
    (api_error(404, "NotFound"), ProblemKind.FAILED),
    (api_error(408, "Timeout"), ProblemKind.UNKNOWN),
    (api_error(409, "Conflict"), ProblemKind.CONFLICT),
    (api_error(422, "Invalid"), ProblemKind.INVALID),
    (api_error(429, "TooManyRequests"), ProblemKind.TOO_MANY_REQUESTS),
    (api_error(500, "InternalError"), ProblemKind.FAILED),
    (api_error(500, "ServerTimeout"), ProblemKind.UNKNOWN),
    (api_error(502, "InternalError"), ProblemKind.UNKNOWN),
    (api_error(503, "ServiceUnavailable"), ProblemKind.UNKNOWN),
    (api_error(504, "Timeout"), ProblemKind.UNKNOWN),
    (Unreachable("reset"), ProblemKind.UNKNOWN),
    (CloudError("not-found", "no"), ProblemKind.NOT_FOUND),
    (CloudError("insufficient-capacity", "no"), ProblemKind.INSUFFICIENT_CAPACITY),
    (CloudError("rate-limited", "no"), ProblemKind.TOO_MANY_REQUESTS),
    (CloudError("invalid", "no"), ProblemKind.INVALID),
    (CloudError("failed", "no"), ProblemKind.FAILED),
]


@pytest.mark.parametrize(("error", "kind"), PROBLEMS, ids=[str(error) for error, _ in PROBLEMS])
def test_each_port_error_maps_to_a_problem_kind(error: PortError, kind: ProblemKind) -> None:
    assert to_problem(error).kind is kind


def test_problem_keeps_message_code_and_retry_after() -> None:
    api = to_problem(api_error(429, "TooManyRequests", "slowly", retry_after_s=3.0))
    cloud = to_problem(CloudError("rate-limited", "slowly", retry_after_s=4.0))

    assert api == Problem(ProblemKind.TOO_MANY_REQUESTS, "slowly", 429, 3.0)
    assert cloud == Problem(ProblemKind.TOO_MANY_REQUESTS, "slowly", 0, 4.0)
    assert to_problem(Unreachable()).message == "Unreachable"


# Patch


def test_patch_response_is_stored() -> None:
    env = InterpreterHarness()

    assert env.problem_kind(cordon(env.node)) is None
    assert env.cached(env.node).is_cordoned
    assert env.verbs() == ["patch node/a"]


def test_removing_last_finalizer_removes_object_from_store() -> None:
    env = InterpreterHarness()
    ref = env.add("Machine", "m", meta={**DELETING_META, "finalizers": ["x"]})

    assert env.problem_kind(Patch(ref=ref, body={"metadata": {"finalizers": []}})) is None
    assert env.store.node_claim("m") is None


def test_stale_patch_conflicts_and_is_read_back() -> None:
    env = InterpreterHarness()
    env.api.put("Node", "a", meta={"labels": {"zone": "z2"}})

    assert env.problem_kind(cordon(env.node, resource_version="1")) is ProblemKind.CONFLICT
    assert env.cached(env.node).metadata.labels == {"zone": "z2"}
    assert env.verbs() == ["patch node/a", "get node/a"]


def test_recreated_object_is_stored_but_not_patched() -> None:
    env = InterpreterHarness()
    env.api.remove("Node", "a")
    env.api.put("Node", "a")

    assert env.problem_kind(cordon(env.node)) is ProblemKind.CONFLICT
    assert env.cached(env.node) is None
    recreated = env.store.node("a")
    assert recreated is not None
    assert not recreated.is_cordoned


def test_not_found_removes_object_from_store() -> None:
    env = InterpreterHarness()
    env.api.remove("Node", "a")

    assert env.problem_kind(cordon(env.node)) is ProblemKind.NOT_FOUND
    assert env.store.node("a") is None
    assert env.verbs() == ["patch node/a"]


def _not_found_error(body: bytes) -> PortError:
    """A 404 from a real API server, which sets an audit ID on every response."""
    return error_from_response(404, {"Audit-Id": "a1"}, body, NOW)


def _status(**details: str) -> bytes:
    """A NotFound Status with these details."""
    body = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}
    return json.dumps({**body, "message": "no", "details": details}).encode()


NOT_SERVED = {
    "a path that is not served": _not_found_error(b"404 page not found\n"),
    "a resource that is not served": _not_found_error(_status()),
    "another kind of the same name": _not_found_error(_status(kind="namespaces", name="a")),
    "another name": _not_found_error(_status(kind="nodes", name="b")),
    "malformed details": _not_found_error(
        b'{"kind":"Status","reason":"NotFound","code":404,"details":[]}'
    ),
}
not_served = pytest.mark.parametrize("error", NOT_SERVED.values(), ids=NOT_SERVED.keys())


@not_served
def test_unserved_path_does_not_mean_object_is_gone(error: PortError) -> None:
    env = InterpreterHarness()
    env.api.inject("patch", error)
    env.api.inject("delete", error)

    assert env.problem_kind(cordon(env.node, subresource="status")) is ProblemKind.FAILED
    assert env.problem_kind(Delete(ref=env.node)) is ProblemKind.FAILED
    assert env.cached(env.node) is not None
    assert env.verbs() == [
        "patch node/a status",
        "get node/a",
        "delete node/a",
        "get node/a",
    ]


@not_served
def test_unserved_kind_does_not_mean_object_is_gone(error: PortError) -> None:
    env = InterpreterHarness()
    env.api.inject("patch", error)
    env.api.inject("get", error)

    assert env.problem_kind(cordon(env.node)) is ProblemKind.FAILED
    assert env.cached(env.node) is not None


@not_served
def test_read_of_unserved_path_is_not_observed_as_not_found(error: PortError) -> None:
    env = InterpreterHarness()
    env.api.inject("get", error)
    observe = Observe(kind=QueryKind.OBJECT, subject="node/a", ref=env.node)

    assert env.problem_kind(observe) is ProblemKind.FAILED
    observation = env.store.observation(QueryKind.OBJECT, "node/a")
    assert observation is not None
    assert not observation.is_not_found
    assert env.cached(env.node) is not None


@not_served
def test_pod_list_on_unserved_path_is_not_observed_as_not_found(error: PortError) -> None:
    env = InterpreterHarness()
    env.api.inject("list", error)

    assert env.problem_kind(Observe(kind=QueryKind.PODS, subject="a")) is ProblemKind.FAILED
    observation = env.store.observation(QueryKind.PODS, "a")
    assert observation is not None
    assert not observation.is_not_found


@not_served
def test_create_on_unserved_path_fails(error: PortError) -> None:
    env = InterpreterHarness()
    env.api.inject("create", error)
    env.api.inject("get", error)

    assert env.problem_kind(Create(ref=DISRUPTION_REF, body=DISRUPTION_BODY)) is ProblemKind.FAILED


@pytest.mark.parametrize(
    ("fault", "kind", "is_done"),
    [
        (LostResponse(), ProblemKind.UNKNOWN, True),
        (Unreachable("timeout"), ProblemKind.UNKNOWN, False),
        (api_error(503, "ServiceUnavailable"), ProblemKind.UNKNOWN, False),
        (api_error(500, "InternalError"), ProblemKind.FAILED, False),
        (api_error(422, "Invalid"), ProblemKind.INVALID, False),
        (api_error(403, "Forbidden"), ProblemKind.FORBIDDEN, False),
    ],
)
def test_rejected_or_uncertain_write_is_read_back(
    fault: Fault, kind: ProblemKind, *, is_done: bool
) -> None:
    env = InterpreterHarness()
    env.api.put("Node", "a", meta={"labels": {"zone": "z2"}})
    env.api.inject("patch", fault)

    assert env.problem_kind(cordon(env.node)) is kind
    assert env.verbs() == ["patch node/a", "get node/a"]
    assert env.cached(env.node).metadata.labels == {"zone": "z2"}
    assert env.cached(env.node).is_cordoned == is_done


def test_throttled_write_is_not_read_back() -> None:
    env = InterpreterHarness()
    env.api.inject("patch", api_error(429, "TooManyRequests", retry_after_s=1.0))

    assert env.problem_kind(cordon(env.node)) is ProblemKind.TOO_MANY_REQUESTS
    assert env.verbs() == ["patch node/a"]


def test_failed_read_back_leaves_the_store_unchanged() -> None:
    env = InterpreterHarness()
    env.api.inject("patch", Unreachable("reset"))
    env.api.inject("get", Unreachable("reset"))

    assert env.problem_kind(cordon(env.node)) is ProblemKind.UNKNOWN
    assert env.cached(env.node) is not None


@pytest.mark.parametrize("effect", [cordon(NODES.ref("a")), Delete(ref=NODES.ref("a"))])
def test_an_effect_without_a_uid_is_a_bug(effect: AnyEffect) -> None:
    env = InterpreterHarness()
    [outcome] = env.execute(effect)

    assert "has no uid" in outcome.crash
    assert env.verbs() == []


# Create

DISRUPTION_REF = DISRUPTIONS.ref("expire-a")
DISRUPTION_BODY: JSON = {
    "spec": {"method": "expiration", "nodes": []},
}


def test_created_object_is_stored() -> None:
    env = InterpreterHarness()

    assert env.problem_kind(Create(ref=DISRUPTION_REF, body=DISRUPTION_BODY)) is None
    assert env.store.disruption("expire-a") is not None
    assert env.verbs() == ["create disruption/expire-a"]


def test_already_existing_object_counts_as_created() -> None:
    env = InterpreterHarness()
    env.api.put("Disruption", "expire-a", **DISRUPTION_BODY)

    assert env.problem_kind(Create(ref=DISRUPTION_REF, body=DISRUPTION_BODY)) is None
    assert env.store.disruption("expire-a") is not None


def test_already_existing_object_fails_if_read_back_fails() -> None:
    env = InterpreterHarness()
    env.api.put("Disruption", "expire-a", **DISRUPTION_BODY)
    env.api.inject("get", Unreachable("reset"))

    assert env.problem_kind(Create(ref=DISRUPTION_REF, body=DISRUPTION_BODY)) is ProblemKind.UNKNOWN


def test_uncertain_create_is_resolved_by_read_back() -> None:
    env = InterpreterHarness()
    env.api.inject("create", LostResponse(), Unreachable("reset"))
    effect = Create(ref=DISRUPTION_REF, body=DISRUPTION_BODY)
    other = Create(ref=DISRUPTIONS.ref("other"), body=DISRUPTION_BODY)

    assert env.problem_kind(effect) is None
    assert env.problem_kind(other) is ProblemKind.UNKNOWN
    assert env.store.disruption("expire-a") is not None
    assert env.store.disruption("other") is None


def test_slow_not_found_does_not_remove_newer_object() -> None:
    """The GET ran before the object was created, but its response follows the watch event."""
    env = InterpreterHarness()

    async def main() -> None:
        env.api.inject("get", SlowRequest(5.0))
        task = asyncio.create_task(
            env.interpreter.execute(
                (Observe(kind=QueryKind.OBJECT, subject="x", ref=DISRUPTION_REF),)
            )
        )
        await advance_time(1)
        env.store.ingest("Disruption", env.api.put("Disruption", "expire-a", **DISRUPTION_BODY))
        env.api.objects["Disruption"].clear()  # the state when the GET ran
        await task

    run(main())
    assert env.store.disruption("expire-a") is not None


# Delete and evict


def test_immediate_deletion_removes_object_from_store() -> None:
    env = InterpreterHarness()

    assert env.problem_kind(Delete(ref=env.pod)) is None
    assert env.cached(env.pod) is None


def test_stale_delete_conflicts_and_is_read_back() -> None:
    env = InterpreterHarness()
    ref = env.add("Machine", "m", meta={"finalizers": ["x"]})
    version = env.cached(ref).metadata.resource_version
    env.api.put("Machine", "m", meta={"labels": {"a": "b"}})

    assert env.problem_kind(Delete(ref=ref, resource_version=version)) is ProblemKind.CONFLICT
    assert not env.cached(ref).is_deleting
    assert env.cached(ref).metadata.labels == {"a": "b"}
    version = env.cached(ref).metadata.resource_version
    assert env.problem_kind(Delete(ref=ref, resource_version=version)) is None
    assert env.cached(ref).is_deleting


def test_object_with_finalizers_is_stored_as_deleting() -> None:
    env = InterpreterHarness()
    ref = env.add("Machine", "m", meta={"finalizers": ["x"]})

    assert env.problem_kind(Delete(ref=ref)) is None
    assert env.cached(ref).is_deleting


@pytest.mark.parametrize("verb", ["delete", "eviction"])
def test_already_deleted_pod_is_removed_from_store(verb: str) -> None:
    env = InterpreterHarness()
    env.api.remove("Pod", "web-1", "shop")
    effect = Delete(ref=env.pod) if verb == "delete" else Evict(ref=env.pod)

    assert env.problem_kind(effect) is ProblemKind.NOT_FOUND
    assert env.cached(env.pod) is None
    assert env.verbs() == [f"{verb} pod/shop/web-1"]


@pytest.mark.parametrize("verb", ["delete", "eviction"])
def test_a_pod_of_the_same_name_is_left_alone(verb: str) -> None:
    env = InterpreterHarness()
    env.api.remove("Pod", "web-1", "shop")
    env.api.put("Pod", "web-1", "shop")
    effect = Delete(ref=env.pod) if verb == "delete" else Evict(ref=env.pod)

    assert env.problem_kind(effect) is ProblemKind.CONFLICT
    assert env.cached(env.pod) is None
    assert env.store.get(PODS, "web-1", "shop") is not None
    assert env.api.objects["Pod"]


@pytest.mark.parametrize(
    ("fault", "kind", "is_read_back"),
    [
        (None, None, False),
        (api_error(429, "TooManyRequests", retry_after_s=10), ProblemKind.TOO_MANY_REQUESTS, False),
        (api_error(500, "InternalError", "two budgets"), ProblemKind.FAILED, True),
        (LostResponse(), ProblemKind.UNKNOWN, True),
    ],
)
def test_eviction_result_is_stored_as_observation(
    fault: Fault, kind: ProblemKind | None, *, is_read_back: bool
) -> None:
    env = InterpreterHarness()
    env.api.inject("eviction", fault)

    assert env.problem_kind(Evict(ref=env.pod)) is kind
    observation = env.store.observation(QueryKind.EVICTION, env.pod.uid)
    assert observation is not None
    assert (observation.result, observation.problem and observation.problem.kind) == (
        True if kind is None else None,
        kind,
    )
    assert ("get pod/shop/web-1" in env.verbs()) == is_read_back
    if isinstance(fault, LostResponse):
        assert env.cached(env.pod).is_deleting
