"""The referee finds nothing in the plans of random dumps, of the sample and of what-ifs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import budget, kept, node, pod, written
from tests.plans.dumps import SAMPLE, planned, random_dump, what_ifs
from tests.plans.referee.inputs import catalogue, read
from tests.plans.referee.review import review


@pytest.mark.parametrize("seed", range(8))
def test_a_random_dump_as_it_is_and_with_a_what_if(tmp_path: Path, seed: int) -> None:
    items = random_dump(seed)
    for options in ((), what_ifs(items)[seed // 2]):
        plan = planned(written(tmp_path, *items), *options)
        assert plan["commands"]
        assert review(items, plan, catalogue()) == [], options


@pytest.mark.parametrize(("allowed", "rules"), [(1, ["pod-budget"]), (2, [])])
def test_a_plan_says_when_naked_pods_exhaust_a_budget(
    tmp_path: Path, allowed: int, rules: list[str]
) -> None:
    naked = (pod(f"web-{number}", "b", owner="") for number in range(2))
    items = [kept("a"), node("b"), budget("web", allowed), *naked]
    plan = planned(written(tmp_path, *items))
    assert [one.rule for one in review(items, plan, catalogue())] == rules
    assert ("the drain will stall" in plan["commands"][0]["risks"][0]["message"]) == bool(rules)


def test_the_sample() -> None:
    plan = planned(SAMPLE)
    assert any(one["moves"] for one in plan["commands"])
    assert review(read(SAMPLE)["items"], plan, catalogue()) == []
