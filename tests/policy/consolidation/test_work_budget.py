"""Tests that searches stop by work done, not by time, and keep their best result (R46)."""

import pytest

from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidate,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.policy.consolidation.method import propose
from unmoor.policy.consolidation.node_sets import MIN_WAVE_LIMIT
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.context.work import WorkBudget
from unmoor.steps.verdict import Reason

pytestmark = BOTH_KINDS


def twenty_nodes() -> DisruptionContext:
    """Return twenty nodes with one small pod each, of which nineteen are removable."""
    names = [f"n{number:02}" for number in range(20)]
    pods = [pod(f"web{name}-1", name, "10m") for name in names]
    return make_context(*(node(name, SMALL) for name in names), *pods)


@pytest.mark.parametrize("work", [0, 40, 1000])
def test_search_returns_best_result_within_budget(pool_kind, work: int) -> None:
    """A NodePool's nodes go in waves of limited size, and a Provisioner's at once. Covers T033."""
    most = MIN_WAVE_LIMIT if pool_kind.defaults.weighs_evictions else 19
    removed = {0: [1], 40: range(2, most), 1000: [most]}[work]
    ctx = twenty_nodes()
    ctx.work = WorkBudget(20, search=work)

    assert len(disrupted_nodes(propose(ctx))) in removed


def test_nodes_take_turns_once_the_budget_is_spent() -> None:
    """Each pod of a, b and c would fit elsewhere, so only a simulation rejects these nodes."""
    sizes = {"a": (9, 8, 5), "b": (9, 8, 5), "c": (9, 8, 5), "z": (0.1, 0.1, 0.1, 0.1)}
    pods = [pod(f"{n}{i}-1", n, str(cpu)) for n in sizes for i, cpu in enumerate(sizes[n])]
    cluster = make_context(*(node(name, LARGE) for name in "abc"), node("z", SMALL), *pods)
    cache, proposals = SimulationCache(), []
    for _ in sizes:
        ctx = DisruptionContext(cluster.view, cluster.moment, cache)
        ctx.work = WorkBudget(len(sizes), search=0, reserve=1)
        proposals.append(propose(ctx))

    assert [disrupted_nodes(proposal) for proposal in proposals] == [[], [], [], ["z"]]
    assert [v.reason for v in proposals[0].verdicts[1:]] == 3 * [Reason.AWAITING_NEXT_COMMAND]


def test_every_node_gets_verdict_when_none_is_removable() -> None:
    """Covers T034."""
    names = [f"n{number:02}" for number in range(25)]
    pods = [pod(f"web{name}-1", name, "20") for name in names]
    proposal = consolidate(*(node(name, LARGE) for name in names), *pods)

    assert disrupted_nodes(proposal) == []
    assert [verdict.subject.name for verdict in proposal.verdicts] == names
    assert {verdict.reason for verdict in proposal.verdicts} == {Reason.NOT_CHEAPER}
