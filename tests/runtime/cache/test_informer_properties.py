"""After any sequence of faults, the sink converges to the server's state."""

from hypothesis import given
from hypothesis import strategies as st

from tests.support.runtime.informer_harness import SETTLE_S, InformerHarness, run_informer
from tests.support.runtime.scripted_api import (
    Fault,
    SlowRequest,
    WatchCut,
    advance_time,
    api_error,
    expired_error,
)
from unmoor.model.kinds import NODES
from unmoor.runtime.cache.informer import RELIST_DELAY_S
from unmoor.runtime.ports import Unreachable

LIST_FAULTS: list[Fault] = [
    None,
    expired_error(),
    api_error(500, "InternalError"),
    api_error(429, "TooManyRequests"),
    Unreachable("reset"),
    SlowRequest(3.0),
]
WATCH_FAULTS: list[Fault] = [
    *LIST_FAULTS,
    WatchCut(0),
    WatchCut(1),
    WatchCut(2, Unreachable("reset")),
    WatchCut(1, expired_error()),
]
ACTIONS = st.sampled_from(
    [
        "put a",
        "put b",
        "put c",
        "remove a",
        "remove b",
        "forget",
        "bookmark",
        "odd a",
        "fine",
        "wait",
    ]
)


def apply_action(env: InformerHarness, action: str) -> float:
    """Apply an action on the server; return how long to wait afterwards."""
    verb, _, name = action.partition(" ")
    match verb:
        case "put":
            env.api.put("Node", name)
        case "remove" if ("", name) in env.api.objects["Node"]:
            env.api.remove("Node", name)
        case "forget":
            env.api.compact()
        case "bookmark":
            env.api.bookmark("Node")
        case "odd":
            env.api.unreadable.add(("Node", ("", name)))
        case "fine":
            repair(env)
        case _:
            return 2.0
    return 0.0


def repair(env: InformerHarness) -> None:
    """Rewrite all undecodable objects in a valid form."""
    repaired = sorted(env.api.unreadable)
    env.api.unreadable.clear()
    for kind, (_, name) in repaired:
        if ("", name) in env.api.objects[kind]:
            env.api.put(kind, name)


@given(
    lists=st.lists(st.sampled_from(LIST_FAULTS), max_size=5),
    watches=st.lists(st.sampled_from(WATCH_FAULTS), max_size=8),
    actions=st.lists(ACTIONS, max_size=25),
)
def test_sink_converges_once_faults_stop(
    lists: list[Fault], watches: list[Fault], actions: list[str]
) -> None:
    async def scenario(env: InformerHarness) -> None:
        for action in actions:
            await advance_time(apply_action(env, action))
        env.api.clear_faults()
        repair(env)
        await advance_time(RELIST_DELAY_S + SETTLE_S)
        assert env.is_in_sync()
        assert dict(env.store.decode_errors(NODES)) == {}

    def before(env: InformerHarness) -> None:
        env.api.inject("list", *lists)
        env.api.inject("watch", *watches)

    run_informer(scenario, before=before)
