"""Asking once per class of nodes gives what asking the oracle about every node gives."""

import pytest

from tests.sim.clusters.worlds import decoded, generate
from unmoor.engine import oracle
from unmoor.engine.company import company_of
from unmoor.engine.scheduler.filtering import refusals_at, refusals_of, takers
from unmoor.engine.scheduler.floor import Floor, Usage
from unmoor.engine.scheduler.placing import musts_of
from unmoor.engine.wish import levels_of, wish_of
from unmoor.model import kinds
from unmoor.model.snapshot import View
from unmoor.sim.clusters.mix import Mix, hard


def view_of(mix: Mix) -> View:
    objects = generate(mix)
    known = sorted({ref.kind for ref, _ in objects} & kinds.KINDS.keys())
    return View.of(*(one for kind in known for one in decoded(objects, kinds.KINDS[kind])))


def test_a_wish_is_kept_for_one_view_only() -> None:
    view, usage = view_of(Mix(seed=1, nodes=20)), Usage()
    pods, without_claims = view.sorted(kinds.PODS), View.of()
    assert any(musts_of(pod, view) != musts_of(pod, without_claims) for pod in pods)

    for seen in (view, view, without_claims):
        for pod in pods:
            assert usage.wish_of(pod, seen) == musts_of(pod, seen)
            assert usage.wish_of(pod, seen, 0) == wish_of(pod, seen, 0, has_soft_taints=True)


@pytest.mark.parametrize("mix", [*map(hard, range(12)), Mix(seed=1, nodes=20)])
def test_every_node_refuses_as_the_oracle_says(mix: Mix) -> None:
    view = view_of(mix)
    floor = Floor(view)
    for pod in view.sorted(kinds.PODS):
        floor.forget(pod.node_name)
        floor.refresh(())
        sites = list(floor.sites.values())
        for level in range(levels_of(pod) + 1):
            wish = wish_of(pod, view, level)
            company = company_of(wish, view, sites, {})
            expected = {one: oracle.standing_refusals(wish, company, one) for one in sites}

            for site, found in zip(sites, refusals_of(wish, floor), strict=True):
                assert [one.constraint for one in found] == [
                    one.constraint for one in expected[site]
                ]
            assert takers(wish, floor) == [one for one in sites if not expected[one]]
            assert refusals_at(wish, floor, sites[-1].name) == expected[sites[-1]]
