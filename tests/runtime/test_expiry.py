"""A patch that has expired does not reach the server, wherever it has waited."""

import pytest

from tests.runtime.bench import Bench, cordon
from tests.runtime.scripted import Slow
from unmoor.model.observation import ProblemKind
from unmoor.runtime.interpreter import CONCURRENT_REQUESTS_MAX


@pytest.mark.parametrize(("delay_s", "problem"), [(14, None), (16, ProblemKind.UNKNOWN)])
def test_it_is_cancelled_in_the_client(delay_s: float, problem: ProblemKind | None) -> None:
    bench = Bench()
    bench.api.plan("patch", Slow(delay_s))

    assert bench.problem(cordon(bench.node, expires_at=15)) is problem
    assert bench.held(bench.node).is_cordoned == (problem is None)


def test_it_is_not_sent_after_waiting_behind_others() -> None:
    bench = Bench()
    others = [cordon(bench.see("Node", f"n{n}")) for n in range(CONCURRENT_REQUESTS_MAX)]
    bench.api.plan("patch", *[Slow(16)] * len(others))

    *_, last = bench.do(*others, cordon(bench.node, expires_at=15))

    assert last.problem is not None
    assert "before it was sent" in last.problem.message
    assert not bench.held(bench.node).is_cordoned
