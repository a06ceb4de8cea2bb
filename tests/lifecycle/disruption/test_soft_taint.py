"""The likely next candidates have a soft taint while a command runs."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import disruption
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.policy.priced_cluster import SMALL, consolidating_pool, node, pod
from tests.support.policy.rolling_replacement import due_node
from unmoor.lifecycle.disruption import soft_taint
from unmoor.lifecycle.effects import Patch
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core import taint
from unmoor.model.core.meta import Object
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS, NODES, PODS
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.policy.verdict import Method

SOFT_TAINT = FakeReconciler("steering", soft_taint.reconcile, lambda _: ["all"])
SPARE = Taint(key="example.com/spare", effect="PreferNoSchedule")
LINGER_S = 60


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
    """Node ``a`` is disrupted. Two of eight others may be tainted: the emptiest, ``b`` and
    ``c``.
    """
    nodes: list[Object] = [*node("a", SMALL, is_cordoned=True, disruption="consolidation-1")]
    for number, name in enumerate("bcdefghi"):
        nodes += node(name, SMALL)
        nodes.append(pod(f"{name}-1", name, cpu=f"{(number + 1) * 100}m"))
    return FakeEnvironment(
        overrides.pop("node_pool", consolidating_pool()),
        *nodes,
        pod("web-1", "a"),
        command or running(),
        *others,
        settings=settings,
        **overrides,
    )


def tainted_names(env: FakeEnvironment) -> str:
    return "".join(stored.name for stored in env.view.sorted(NODES) if stored.has_soft_taint)


def patched_names(env: FakeEnvironment) -> list[str]:
    return [effect.ref.name for effect in env.effects_by_type(Patch)]


def get_node(env: FakeEnvironment, name: str) -> Node:
    current = env.view.node(name)
    assert current is not None
    return current


def finish_commands(
    env: FakeEnvironment, phase: DisruptionPhase = DisruptionPhase.SUCCEEDED
) -> None:
    for cmd in env.view.sorted(DISRUPTIONS):
        env.change(cmd, status__phase=phase)


def test_emptiest_nodes_are_tainted_while_a_command_runs() -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=10)
    assert tainted_names(env) == "bc"
    assert patched_names(env) == ["b", "c"]

    finish_commands(env)
    env.run(SOFT_TAINT, for_s=LINGER_S - 5)
    assert tainted_names(env) == "bc"
    env.run(SOFT_TAINT, for_s=10)
    assert tainted_names(env) == ""
    assert get_node(env, "b").spec.taints == ()
    assert patched_names(env) == ["b", "c", "b", "c"]


def test_destination_nodes_are_not_tainted() -> None:
    env = make_env(command=with_moves(running(), b=("shop/web-1",)))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == "cd"


def test_full_nodes_are_not_tainted() -> None:
    env = make_env()
    for name in "bcdefghi":
        env.put(pod(f"{name}-2", name, cpu="1100m"))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == ""


def test_next_command_prefers_already_tainted_nodes() -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=3)
    finish_commands(env)
    # d is now slightly emptier than c.
    env.put(pod("c-2", "c", cpu="200m"))
    env.put(running(name="consolidation-2"))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == "bc"
    assert patched_names(env) == ["b", "c"]

    finish_commands(env)
    env.put(pod("c-3", "c", cpu="500m"))
    env.put(running(name="consolidation-3"))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == "bd"


DO_NOT_CONSOLIDATE = {names.DO_NOT_CONSOLIDATE: "true"}
PAUSED = {names.PAUSED: "by=anna"}


@pytest.mark.parametrize("annotations", [DO_NOT_CONSOLIDATE, PAUSED, {}])
def test_protected_node_loses_the_taint_at_once(annotations: dict[str, str]) -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=3)
    current = get_node(env, "b")
    merged = current.metadata.annotations | annotations
    env.change(current, metadata__annotations=merged, spec__unschedulable=not annotations)
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == "c"


def test_taint_removed_by_user_is_not_restored() -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=3)
    env.change(get_node(env, "b"), spec__taints=())
    env.run(SOFT_TAINT, for_s=30)
    assert tainted_names(env) == "c"

    finish_commands(env)
    env.put(running(name="consolidation-2"))
    env.run(SOFT_TAINT, for_s=30)
    assert tainted_names(env) == "c"


def test_foreign_taints_are_kept() -> None:
    env = make_env()
    env.change(get_node(env, "b"), spec__taints=(SPARE,))
    env.run(SOFT_TAINT, for_s=3)
    assert get_node(env, "b").spec.taints == (SPARE, taint.SOFT_TAINT)
    finish_commands(env)
    env.run(SOFT_TAINT, for_s=LINGER_S + 5)
    assert get_node(env, "b").spec.taints == (SPARE,)


def test_same_key_with_another_value_is_not_touched() -> None:
    env = make_env()
    user_taint = msgspec.structs.replace(taint.SOFT_TAINT, value="by-hand")
    env.change(get_node(env, "b"), spec__taints=(user_taint,))
    env.run(SOFT_TAINT, for_s=LINGER_S)
    finish_commands(env)
    env.run(SOFT_TAINT, for_s=LINGER_S + 5)
    assert get_node(env, "b").spec.taints == (user_taint,)
    assert "b" not in patched_names(env)


def test_taints_are_recognized_after_restart() -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=3)
    env.restart()
    env.run(SOFT_TAINT, for_s=3)
    assert patched_names(env) == ["b", "c"]

    finish_commands(env)
    env.restart()
    env.run(SOFT_TAINT, for_s=LINGER_S + 5)
    assert tainted_names(env) == ""


def test_disabling_removes_taints_at_once() -> None:
    env = make_env()
    env.run(SOFT_TAINT, for_s=3)
    env.view.settings = Settings(soft_taints=False)
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == ""


@pytest.mark.parametrize(
    "overrides",
    [
        {"settings": Settings(soft_taints=False)},
        {"settings": Settings(observe=("consolidation",))},
        {"settings": Settings(paused="by=anna")},
        {"identity": OperatorIdentity(cluster=builders.CLUSTER, is_observing=True)},
        {"node_pool": consolidating_pool(consolidation={"enabled": False})},
    ],
)
def test_no_taints_when_disabled_paused_or_observing(overrides: dict[str, Any]) -> None:
    env = make_env(**overrides)
    env.run(SOFT_TAINT, for_s=10)
    assert patched_names(env) == []


def test_failed_patch_is_retried() -> None:
    env = make_env()
    env.fails = lambda _: True
    env.run(SOFT_TAINT, for_s=2)
    assert tainted_names(env) == ""
    env.fails = lambda _: False
    env.run(SOFT_TAINT, for_s=2)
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


def test_next_nodes_of_a_long_rollout_are_tainted() -> None:
    drifted = [
        obj for i in range(52) for obj in due_node(f"n{i:02}", Method.DRIFT, since_s=-60 - i)
    ]
    env = FakeEnvironment(consolidating_pool(consolidation=None), *drifted, running(method="drift"))
    env.run(SOFT_TAINT, for_s=3)
    assert [stored.name for stored in env.view.sorted(NODES) if not stored.has_soft_taint] == [
        "n00",
        "n01",
    ]


def test_next_nodes_of_a_wave_stay_tainted_while_a_later_command_runs() -> None:
    env = make_env(command=builders.replace_fields(running(), spec__next_nodes=("h", "i")))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env) == "bchi"

    env.put(running(name="consolidation-2", nodes=("g",)))
    env.run(SOFT_TAINT, for_s=3)
    assert tainted_names(env).endswith("hi")
