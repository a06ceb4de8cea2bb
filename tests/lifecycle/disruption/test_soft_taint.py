"""A recorded ranking becomes soft taints, with few writes."""

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import disruption
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.scenarios import get_node
from tests.support.policy.priced_cluster import (
    SMALL,
    consolidating_pool,
    node,
    pod,
)
from unmoor.lifecycle.disruption import soft_taint
from unmoor.model.config.settings import Settings
from unmoor.model.core import taint
from unmoor.model.core.meta import Object
from unmoor.model.core.taint import Rank, Taint
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.steps.effects import Patch, RecordRanks

SOFT_TAINT = FakeReconciler("steering", soft_taint.reconcile, lambda _: ["all"])
SPARE = Taint(key="example.com/spare", effect="PreferNoSchedule")


def with_moves(command: Disruption, **destinations: tuple[str, ...]) -> Disruption:
    planned = {f"node/{name}": pods for name, pods in destinations.items()}
    return builders.replace_fields(command, spec__moves=planned)


def running(**fields: Any) -> Disruption:
    overrides = {"name": "consolidation-1", "nodes": ("a",), "method": "consolidation"} | fields
    return disruption(**overrides)


def make_env(
    *others: Object,
    command: Disruption | None = None,
    settings: Settings = Settings(),
    **overrides: Any,
) -> FakeEnvironment:
    """Node ``a`` is disrupted, ``b`` should go next, and ``c`` is less preferred."""
    nodes: list[Object] = [*node("a", SMALL, is_cordoned=True, disruption="consolidation-1")]
    for number, name in enumerate("bcdefghi"):
        nodes += node(name, SMALL)
        nodes.append(pod(f"{name}-1", name, cpu=f"{(number + 1) * 100}m"))
    env = FakeEnvironment(
        overrides.pop("node_pool", consolidating_pool()),
        *nodes,
        pod("web-1", "a"),
        command or running(),
        *others,
        settings=settings,
        **overrides,
    )
    record(env, b=2, c=1)
    return env


def record(env: FakeEnvironment, **ranks: int) -> None:
    env.apply(RecordRanks(ranks={name: Rank(rank) for name, rank in ranks.items()}))


def tainted_names(env: FakeEnvironment) -> str:
    return "".join(stored.name for stored in env.view.sorted(NODES) if stored.has_soft_taint)


def patched_names(env: FakeEnvironment) -> list[str]:
    return [effect.ref.name for effect in env.effects_by_type(Patch)]


def finish_commands(
    env: FakeEnvironment, phase: DisruptionPhase = DisruptionPhase.SUCCEEDED
) -> None:
    for cmd in env.view.sorted(DISRUPTIONS):
        env.change(cmd, status__phase=phase)


def test_taints_outlast_the_command_and_a_restart() -> None:
    env = make_env()
    env.settle(SOFT_TAINT)
    finish_commands(env)
    env.restart()
    env.run(SOFT_TAINT, for_s=600, tick_s=60)

    assert get_node(env, "b").spec.taints == (taint.LESS_PREFERRED, taint.SOFT_TAINT)
    assert get_node(env, "c").spec.taints == (taint.LESS_PREFERRED,)
    assert patched_names(env) == ["b", "c"]


@pytest.mark.parametrize("cycle", [(2, 0), (1, 2), (2, 1), (1, 2, 0), (1, 0, 2)])
def test_a_node_gets_four_writes_an_hour_and_never_too_many_taints(cycle) -> None:
    env, minutes = make_env(), []
    for minute in range(0, 180, 5):
        wanted, before = cycle[minute // 5 % len(cycle)], len(patched_names(env))
        record(env, b=wanted)
        env.settle(SOFT_TAINT)
        env.wait(300)
        minutes += [minute] * (len(patched_names(env)) - before)
        assert get_node(env, "b").rank <= wanted
    assert min(last - first for first, last in zip(minutes, minutes[4:], strict=False)) >= 60


@pytest.mark.parametrize("left", [(), (taint.SOFT_TAINT,)])
def test_taint_removed_by_user_is_reported_once_and_stays_off_for_a_while(left) -> None:
    env = make_env()
    env.settle(SOFT_TAINT)
    env.change(get_node(env, "b"), spec__taints=left)
    env.run(SOFT_TAINT, for_s=840, tick_s=60)
    assert tainted_names(env) == "c"

    env.run(SOFT_TAINT, for_s=120, tick_s=60)
    assert tainted_names(env) == "bc"
    assert [event.reason for event in env.events()] == ["SoftTaintRemoved"]


@pytest.mark.parametrize("own", [SPARE, msgspec.structs.replace(taint.SOFT_TAINT, value="mine")])
def test_taints_of_users_are_kept(own: Taint) -> None:
    env = make_env()
    env.change(get_node(env, "b"), spec__taints=(own,))
    env.settle(SOFT_TAINT)
    assert own in get_node(env, "b").spec.taints

    env.view.settings = Settings(soft_taints=False)
    env.settle(SOFT_TAINT)
    assert (tainted_names(env), get_node(env, "b").spec.taints) == ("", (own,))


@pytest.mark.parametrize(
    "overrides",
    [
        {"settings": Settings(soft_taints=False)},
        {"settings": Settings(paused="true")},
        {"identity": OperatorIdentity(cluster=builders.CLUSTER, is_observing=True)},
    ],
)
def test_no_taints_when_disabled_paused_or_observing(overrides: dict[str, Any]) -> None:
    env = make_env(**overrides)
    env.settle(SOFT_TAINT)
    assert patched_names(env) == []


@pytest.mark.parametrize(("fault", "cause"), [("fails", "time out"), ("refuses", "RBAC")])
def test_failing_writes_give_one_event_and_are_retried_rarely(fault: str, cause: str) -> None:
    env = make_env()
    setattr(env, fault, lambda effect: isinstance(effect, Patch))
    env.run(SOFT_TAINT, for_s=1500, tick_s=60)
    [event] = env.events("FailedSoftTaint")
    assert cause in event.message
    assert patched_names(env).count("b") == soft_taint.MAX_ATTEMPTS + 1

    setattr(env, fault, lambda _: False)
    env.run(SOFT_TAINT, for_s=900, tick_s=60)
    assert tainted_names(env) == "bc"


def placement_counts(env: FakeEnvironment) -> dict[str, float]:
    """The placement metric over the next two passes."""
    samples = [sample for _ in range(2) for sample in env.step(SOFT_TAINT, "all").metrics]
    placements = [sample for sample in samples if sample.name == "moved_pods_landed_total"]
    return {sample.labels["where"]: sample.value or 0 for sample in placements}


def test_placements_of_evicted_pods_are_counted_once() -> None:
    plan = ("shop/web-1", "shop/web-2", "shop/web-3")
    env = make_env(
        pod("web-2", "a"),
        pod("web-3", "a"),
        pod("web-old", "h"),
        command=with_moves(running(), h=plan),
    )
    env.run(SOFT_TAINT, for_s=3)
    for name, to in (("new-1", "h"), ("new-2", "b"), ("new-3", "i")):
        env.put(pod(f"web-{name}", to))
    for name in ("web-1", "web-2", "web-3"):
        env.drop(env.view.get(PODS, name, "shop"))
    finish_commands(env)
    assert placement_counts(env) == {"planned": 1, "going-soon": 1, "elsewhere": 1}
    assert placement_counts(env) == {}


def test_cancelled_command_counts_no_placements() -> None:
    env = make_env(command=with_moves(running(), h=("shop/web-1",)))
    env.run(SOFT_TAINT, for_s=3)
    env.put(pod("web-2", "h"))
    finish_commands(env, DisruptionPhase.CANCELLED)
    assert placement_counts(env) == {}
