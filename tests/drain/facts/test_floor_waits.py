"""Whether the surge of web-0 depends on the failing pod of a stalled rollout.

The Deployment must keep three pods, and the old ReplicaSet has two.
"""

from tests.support.builders import moment, owner
from tests.support.policy.tables import (
    Like,
    ago,
    build_drain,
    build_view,
    crashing,
    deployment,
    released,
    replica,
    revision,
    row,
    table,
)
from unmoor.drain.context import MoveContext
from unmoor.drain.messages import floors

STALLED = [deployment(3), revision(2, "web"), revision(2), released(), replica("web-1")]


@table(
    row("the floor needs the failing pod", Like("next-1")),
    row("a ready pod of the rollout is enough", "", replica("next-2")),
    row(
        "unless it is being released",
        Like("next-1"),
        released("next-2", owners=(owner("ReplicaSet", "next"),)),
    ),
)
def test_whether_a_stalled_rollout_is_blamed(objects, options, expected):
    view = build_view([STALLED, crashing("next-1"), objects], options)
    ctx = MoveContext(view, build_drain(view, view.node("a"), "drift", ago(60)), moment())

    assert floors.describe_problem(ctx, view.pods_on("a")[0]) == expected
