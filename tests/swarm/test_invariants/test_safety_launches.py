"""The invariant that a Machine has one instance."""

import pytest

from tests.invariants.audit import CLOUD_SUFFIX
from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import STALENESS_S
from unmoor.model import names
from unmoor.model.kinds import INSTANCES, MACHINES
from unmoor.runtime.middleware import ApiCall


def launch(harness: InvariantHarness, writer: str, attempt: int) -> None:
    record_attempt(harness, writer, attempt)
    create_instance(harness, writer, attempt)


def record_attempt(harness: InvariantHarness, writer: str, attempt: int) -> None:
    claim = MACHINES.ref("m")
    patch = {"metadata": {"annotations": {names.LAUNCH_ATTEMPT: str(attempt)}}}
    harness.write_as(writer, ApiCall("patch", claim), lambda: harness.server.patch(claim, patch))


def create_instance(harness: InvariantHarness, writer: str, attempt: int) -> None:
    instance = INSTANCES.ref(f"i-{attempt}")
    token = f"{harness.truth.get('Machine', 'm')['metadata']['uid']}-{attempt}"
    body = {"metadata": {"name": instance.name}, "spec": {"cluster": "harbour", "token": token}}
    harness.write_as(
        writer + CLOUD_SUFFIX,
        ApiCall("create", instance, body=body),
        lambda: harness.server.create(instance, body),
    )


@pytest.mark.parametrize(
    ("writer", "after_s", "is_reported"),
    [("unmoor-b", 1.0, False), ("unmoor-b", STALENESS_S, True), ("unmoor-a", 1.0, True)],
)
def test_second_instance_is_excused_only_if_two_processes_launch_at_once(
    writer: str, after_s: float, *, is_reported: bool
) -> None:
    harness = InvariantHarness()
    harness.user_node_claim("m")
    launch(harness, "unmoor-a", 1)
    harness.time_s += after_s
    launch(harness, writer, 2)

    assert len(harness.messages_for("a-machine-is-launched-once")) == is_reported


@pytest.mark.parametrize(("after_s", "is_reported"), [(1.0, False), (STALENESS_S, True)])
def test_launch_with_an_old_token_is_excused_only_while_a_cache_may_be_stale(after_s, is_reported):
    harness = InvariantHarness()
    harness.user_node_claim("m")
    record_attempt(harness, "unmoor-a", 1)
    launch(harness, "unmoor-b", 2)
    harness.time_s += after_s
    create_instance(harness, "unmoor-a", 1)

    assert len(harness.messages_for("a-machine-is-launched-once")) == is_reported
