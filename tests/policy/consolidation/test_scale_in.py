"""Consolidation while the pods of a scale-in still take up room."""

from datetime import timedelta

import pytest

from tests.support import builders
from tests.support.policy.priced_cluster import LARGE, consolidate, node, pod
from unmoor.model import resources
from unmoor.model.config.settings import Settings


@pytest.mark.parametrize(("grace_s", "is_replaced"), [(30, False), (-1, True)])
def test_two_nodes_are_replaced_by_an_equal_one_only_after_the_grace_period(grace_s, is_replaced):
    cpu = f"{LARGE.allocatable[resources.CPU] - 1000}m"
    gone_by = builders.moment().wall + timedelta(seconds=grace_s)
    objects = []
    for name in "ab":
        old = pod(f"old-{name}", name, cpu)
        old = builders.replace_fields(old, metadata__deletion_timestamp=gone_by)
        objects += [node(name, LARGE), pod(name, name), old]

    proposal = consolidate(*objects, types=(LARGE,), settings=Settings(repack=True))

    assert (proposal.command is not None) == is_replaced
