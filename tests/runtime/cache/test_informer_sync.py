"""Once the informer has synced, the cluster state has every Node and Machine."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.runtime.informer_harness import InformerHarness, run_informer
from tests.support.runtime.scripted_api import SlowRequest, advance_time
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model.kinds import MACHINES, NODES, Resource

Setup = Callable[[InformerHarness], Any]


def put_node(name: str, provider_id: str = "") -> Setup:
    spec = {"providerID": provider_id} if provider_id else {}
    return lambda env: env.api.put("Node", name, spec=spec)


def machine(name: str, provider_id: str) -> Setup:
    return lambda env: env.api.put("Machine", name, status={"providerID": provider_id})


def all_of(*parts: Setup) -> Setup:
    def before(env: InformerHarness) -> None:
        for part in parts:
            part(env)

    return before


def second_list_is_slow(env: InformerHarness) -> None:
    env.api.inject("list", None, SlowRequest(2.0))


def state_node_names(env: InformerHarness) -> list[str]:
    return [state_node.name for state_node in build_cluster_state(env.store.freeze(), ()).nodes]


@pytest.mark.parametrize(
    ("before", "expected"),
    [
        pytest.param(  # T195
            all_of(put_node("a", "sim:///a"), put_node("b", "sim:///b")), ["a", "b"], id="T195"
        ),
        pytest.param(all_of(put_node("a"), put_node("b")), ["a", "b"], id="T196"),  # T196
        pytest.param(  # T198
            all_of(machine("m-a", "sim:///a"), machine("m-b", "sim:///b")),
            ["m-a", "m-b"],
            id="T198",
        ),
        pytest.param(  # T199
            all_of(put_node("a", "sim:///a"), put_node("b"), machine("m-c", "sim:///c")),
            ["a", "b", "m-c"],
            id="T199",
        ),
        pytest.param(  # T200
            all_of(put_node("a", "sim:///a"), machine("m-a", "sim:///a")), ["a"], id="T200"
        ),
    ],
)
def test_synced_state_has_every_node_and_node_claim(before: Setup, expected: list[str]) -> None:
    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        assert sorted(state_node_names(env)) == expected

    run_informer(scenario, resources=(NODES, MACHINES), before=before)


def test_it_stays_synced_while_nodes_get_their_provider_ids() -> None:
    """Covers T197."""

    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        put_node("a", "sim:///a")(env)
        await advance_time(0.1)
        assert env.informer.is_synced
        assert state_node_names(env) == ["a"]

    before = all_of(put_node("a"), machine("m-a", "sim:///a"))
    run_informer(scenario, resources=(NODES, MACHINES), before=before)


def test_synced_with_a_node_claim_without_provider_id() -> None:
    """R39, instead of T201. It is an in-flight Machine, not yet a state node."""

    async def scenario(env: InformerHarness) -> None:
        await env.informer.wait_synced()
        assert [key[1] for key in env.store.all(MACHINES)] == ["m-b"]
        assert state_node_names(env) == ["a"]

    before = all_of(put_node("a", "sim:///a"), machine("m-b", ""))
    run_informer(scenario, resources=(NODES, MACHINES), before=before)


@pytest.mark.parametrize(
    "resources",
    [
        pytest.param((NODES, MACHINES), id="T202"),  # T202
        pytest.param((MACHINES, NODES), id="T203"),  # T203
    ],
)
def test_not_synced_until_both_kinds_are_listed(
    resources: tuple[Resource[Any], ...],
) -> None:
    """The first kind is listed at once, the second only two seconds later."""

    async def scenario(env: InformerHarness) -> None:
        await advance_time(1.0)
        first, second = resources
        assert (len(env.store.all(first)), len(env.store.all(second))) == (1, 0)
        assert not env.informer.is_synced
        await env.informer.wait_synced()
        assert state_node_names(env) == ["a"]

    existing = all_of(put_node("a", "sim:///a"), machine("m-a", "sim:///a"))
    run_informer(scenario, resources=resources, before=all_of(existing, second_list_is_slow))
