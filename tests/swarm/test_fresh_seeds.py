"""The seeds of ``make swarm-fresh``."""

from hack.ci.fresh_seeds import derive_seeds
from tests.swarm.command import SeedRangeParam


def test_each_commit_has_200_seeds_of_its_own_that_the_command_accepts():
    first, second = derive_seeds("a" * 40), derive_seeds("b" * 40)

    assert len(first) == 200
    assert set(first).isdisjoint(second)
    assert SeedRangeParam().convert(f"{first[0]}-{first[-1]}", None, None) == derive_seeds("a" * 40)
