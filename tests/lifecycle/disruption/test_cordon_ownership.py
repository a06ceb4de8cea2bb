"""unmoor removes only the cordons that it set (R27)."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import node, pod
from tests.support.lifecycle.disruption_controller import (
    empty_nodes_env,
    only_command,
    verdict_reasons,
)
from tests.support.lifecycle.reconcilers import DISRUPTION
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.steps.verdict import Reason


def test_user_cordon_set_after_uncordon_is_kept() -> None:
    """Covers R27."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.change(env.view.node("a"), spec__unschedulable=False)
    assert Reason.CANCELLED_BY_UNCORDON in verdict_reasons(env)  # The step also records it.

    env.change(env.view.node("a"), spec__unschedulable=True)
    env.run(DISRUPTION, for_s=3)
    kept = env.view.node("a")

    assert kept is not None
    assert (kept.is_cordoned, kept.disruption, kept.has_managed_cordon) == (True, "", False)
    assert names.CORDONED not in kept.metadata.annotations


def test_excluded_node_is_uncordoned_while_others_are_deleted() -> None:
    """Covers R30."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.put(pod(on="a"))
    env.run(DISRUPTION, for_s=20)  # No termination controller drains b.
    kept, deleting = env.view.node("a"), env.view.node("b")

    assert only_command(env).phase is DisruptionPhase.DELETING
    assert kept is not None
    assert (kept.is_cordoned, kept.disruption, kept.is_deleting) == (False, "", False)
    assert deleting is not None
    assert deleting.is_deleting


@pytest.mark.parametrize(
    ("claim", "overrides", "is_ours"),
    [
        ("emptiness-1", {"disruption": "emptiness-1"}, True),
        ("emptiness-1", {"is_cordoned": True}, False),
        ("emptiness-1", {"is_cordoned": True, "disruption": "emptiness-2"}, False),
        ("termination", {"is_cordoned": True, "deleted_at": builders.NOW}, True),
        ("termination", {"deleted_at": builders.NOW}, False),
        ("drain", {"is_cordoned": True}, False),
        ("", {"is_cordoned": True}, False),
    ],
)
def test_cordon_ownership(claim: str, overrides: Any, *, is_ours: bool) -> None:
    """A cordon is unmoor's only while the command or termination that set it applies.

    Covers R27.
    """
    annotations = {names.CORDONED: claim} if claim else {}

    assert node(**overrides, annotations=annotations).has_managed_cordon is is_ours
