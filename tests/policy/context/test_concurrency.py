"""When a command may start beside running ones, and what it must leave to them."""

from typing import Any

import pytest

from tests.support.builders import at, disruption, pdb, replace_fields, with_budgets
from tests.support.policy.priced_cluster import (
    MEDIUM,
    SMALL,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import EACH_METHOD, PROPOSE, due_node
from tests.support.pool_kinds import BOTH_KINDS, NODE_POOL_ONLY, PROVISIONER_ONLY, to_v1alpha5
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase, MovedOwner, ReplacementSpec, Stall, StallReason
from unmoor.policy.context import concurrency
from unmoor.policy.methods import drift, registry
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

ONE = Settings(max_concurrent_commands=1)
TWO = Settings(max_concurrent_commands=2)
PENDING, LAUNCHING = DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING
DELETING = DisruptionPhase.DELETING
WEB = pod("web-1", "a", "1500m", labels={"app": "web", "tier": "front"})
STALL = Stall(reason=StallReason.PDB, blocker="shop/web")


def running(name: str = "first", phase: DisruptionPhase = LAUNCHING, **fields: Any) -> Any:
    """A command that moves ``WEB`` from node ``a`` to node ``b``."""
    owner = WEB.metadata.controller
    moved = MovedOwner(kind=owner.kind, namespace="shop", name=owner.name, uid=owner.uid, ready=1)
    defaults = {"spec__moves": {"node/b": ("shop/web-1",)}, "spec__moved": (moved,)}
    return replace_fields(disruption(name, method="drift", phase=phase), **defaults | fields)


@pytest.mark.parametrize(
    ("commands", "settings", "blockers"),
    [
        ([running()], ONE, ["first"]),
        ([running()], TWO, []),
        ([running(), running("second")], TWO, ["first", "second"]),
        ([running(), running("second", DELETING, status__stalled=STALL)], TWO, []),
        ([running(phase=PENDING)], TWO, ["first"]),
        ([running(spec__replacements=(ReplacementSpec(name="new"),))], TWO, ["first"]),
    ],
)
def test_start_blockers(commands: list[Any], settings: Settings, blockers: list[str]) -> None:
    view = make_context(*commands, settings=settings).view
    assert list(concurrency.find_start_blockers(view)) == blockers


@NODE_POOL_ONLY
def test_by_default_only_node_pools_start_beside_a_running_command() -> None:
    pool = consolidating_pool("v1")
    due = (due_node("c", Method.DRIFT), due_node("d", Method.DRIFT, node_pool="v1"))
    ctx = make_context(to_v1alpha5(consolidating_pool()), pool, *due, running())

    assert concurrency.find_start_blockers(ctx.view) == {}
    assert disrupted_nodes(proposal := drift.propose(ctx)) == ["d"]
    assert "one command at a time" in get_verdict(proposal, "c").message


def test_capacity_for_a_pod_of_a_running_command_is_not_used_again() -> None:
    """Node ``b`` has room for one of the two pods."""
    objects = (node("a", disruption="first"), WEB, node("b", SMALL), node("c"))
    objects += (pod("api-1", "c", "1500m"),)

    def count_node_claims(command: Any, *, is_own: bool = False) -> int:
        ctx = make_context(*objects, command, settings=TWO)
        simulation = (ctx.for_command(command) if is_own else ctx).simulation
        return len(simulation.simulate_removal(["c"]).node_claims)

    assert count_node_claims(running()) == 1
    assert count_node_claims(running(), is_own=True) == 0
    assert count_node_claims(running(phase=DisruptionPhase.CANCELLED)) == 0


@pytest.mark.parametrize("phase", [PENDING, LAUNCHING])
def test_a_pod_whose_replacement_is_not_created_yet_takes_no_other_capacity(
    phase: DisruptionPhase,
) -> None:
    """Otherwise it would take node ``b``, and cancel an older command that launched that node."""
    replacements, moves = (ReplacementSpec(name="new"),), {"machine/new": ("shop/web-1",)}
    command = running(phase=phase, spec__replacements=replacements, spec__moves=moves)
    objects = (node("a", disruption="first"), WEB, node("b", SMALL), node("c"))
    ctx = make_context(*objects, pod("api-1", "c", "1500m"), command, settings=TWO)

    assert ctx.simulation.simulate_removal(["c"]).placements == {("shop", "api-1"): "b"}


@pytest.mark.parametrize(
    "evicted",
    [
        replace_fields(WEB, metadata__deletion_timestamp=at(30)),
        replace_fields(WEB, spec__node_name="", status__conditions=()),
    ],
    ids=["not recreated yet", "not scheduled yet"],
)
def test_capacity_stays_reserved_after_the_eviction(evicted: Any) -> None:
    objects = (node("a", disruption="first"), evicted, node("b", SMALL), node("c"))
    ctx = make_context(*objects, pod("api-1", "c", "1500m"), running(phase=DELETING), settings=TWO)
    assert len(ctx.simulation.simulate_removal(["c"]).node_claims) == 1


def test_a_replacement_that_may_be_rolled_back_takes_no_other_pods() -> None:
    def list_targets(phase: DisruptionPhase) -> list[str]:
        command = running(phase=phase, spec__replacements=(ReplacementSpec(name="m-b"),))
        objects = (node("a", disruption="first"), WEB, node("b"), node("c"), pod("api-1", "c"))
        plan = make_context(*objects, command).simulation.simulate_removal(["c"])
        return list(plan.placements.values())

    assert list_targets(DELETING) == ["b"]
    assert list_targets(LAUNCHING) != ["b"]


@pytest.mark.parametrize(
    ("name", "other", "cause"),
    [
        ("b", pod("api-1", "b"), "which moves pods to it"),
        ("c", pod("web-2", "c"), "share the owner with pod shop/web-2"),
        ("c", pod("api-1", "c", labels={"tier": "front"}), "share PDB shop/front"),
        ("c", pod("api-1", "c"), ""),
    ],
)
def test_a_node_waits_for_a_command_that_it_would_disturb(
    pool_kind, name: str, other: Any, cause: str
) -> None:
    if "share PDB" in cause and pool_kind.defaults.shares_workloads:
        cause = ""  # On a NodePool, the PDB itself paces the two commands.
    front = pdb("front", allowed=5, selector={"tier": "front"})
    objects = (node("a", disruption="first"), WEB, due_node(name, Method.DRIFT), other, front)
    proposal = drift.propose(make_context(*objects, running(), settings=TWO))

    assert disrupted_nodes(proposal) == ([] if cause else [name])
    if cause:
        assert get_verdict(proposal, name).reason is Reason.COMMAND_RUNNING
        assert cause in get_verdict(proposal, name).message


@pytest.mark.parametrize(
    ("phase", "pods", "waits"),
    [
        (DELETING, (WEB,), True),
        (DELETING, (), False),
        (DELETING, (pod("web-3", ""),), True),
        (LAUNCHING, (), True),
    ],
)
def test_a_target_waits_only_until_its_planned_pods_have_moved(phase, pods, waits) -> None:
    objects = (node("a", disruption="first"), pods, due_node("b", Method.DRIFT), pod("web-2", "c"))
    proposal = drift.propose(make_context(*objects, node("c"), running(phase=phase), settings=TWO))

    assert disrupted_nodes(proposal) == ([] if waits else ["b"])


@pytest.mark.parametrize(("method", "expected"), [("drift", []), ("consolidation", ["c"])])
def test_consolidation_waits_for_a_rollout(method: str, expected: list[str]) -> None:
    objects = (consolidating_pool(), node("a", disruption="first"), WEB, node("c"))
    ctx = make_context(*objects, running(spec__method=method), settings=TWO)
    assert disrupted_nodes(registry.propose(ctx)) == expected


def roll(method: Method, budget: str, settings: Settings = TWO, **pool_fields: Any) -> Any:
    """Propose a command for five due nodes, each with one pod and room for more."""
    pool = consolidating_pool(consolidation=None, ttlSecondsUntilExpired=30, **pool_fields)
    objects = [(*due_node(name, method, of=MEDIUM), pod(f"web-{name}", name)) for name in "abcde"]
    pool = with_budgets(pool, budget) if budget else pool
    return PROPOSE[method](make_context(pool, *objects, settings=settings))


@PROVISIONER_ONLY  # A NodePool's rollout starts with a canary, which test_rollout.py covers.
@EACH_METHOD
def test_a_rollout_takes_as_many_nodes_as_the_budget_allows(method: Method) -> None:
    proposal = roll(method, "3")

    assert disrupted_nodes(proposal) == ["a", "b", "c"]
    assert {"d", "e"}.isdisjoint(proposal.command.plan.placements.values())
    assert proposal.command.reason.endswith("evicting 3 pods")


@PROVISIONER_ONLY  # A NodePool's canary would be a single node in every case.
@pytest.mark.parametrize(
    ("budget", "settings", "expected"),
    [
        ("3", Settings(), ["a"]),
        ("", TWO, ["a"]),
        ("3", Settings(max_concurrent_commands=2, max_disrupted_nodes=2), ["a", "b"]),
    ],
)
def test_a_rollout_stays_small(budget: str, settings: Settings, expected: list[str]) -> None:
    assert disrupted_nodes(roll(Method.DRIFT, budget, settings)) == expected


def test_a_rollout_takes_one_node_if_its_pods_must_move_twice() -> None:
    """The limit allows no replacement, so pods can only go to other drifted nodes."""
    proposal = roll(Method.DRIFT, "3", limits={"resources": {"cpu": "1"}})
    assert disrupted_nodes(proposal) == ["a"]
