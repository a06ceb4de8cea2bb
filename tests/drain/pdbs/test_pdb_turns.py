"""When the pod web-0 may bypass a PDB at a rollout's deadline."""

from tests.support.builders import moment, pdb
from tests.support.policy.tables import (
    build_view,
    crashing,
    deployment,
    edit,
    replica,
    row,
    table,
    terminating,
    unready,
)
from unmoor.drain.pdbs import pdb_turns

WEB = [deployment(8), [replica(f"web-{index}") for index in range(8)]]
"""Its rolling update takes two pods down at once."""


def requiring(needed, healthy):
    status = {"desiredHealthy": needed, "currentHealthy": healthy, "expectedPods": 8}
    return edit(pdb(min_available=needed, allowed=max(healthy - needed, 0)), status=status)


@table(
    row("its PDB allows an eviction", False, requiring(7, 8)),
    row("its PDB needs all pods", True, requiring(8, 8)),
    row("a second pod goes in the same step", True, requiring(8, 8), evicting=1),
    row("but not a third", False, requiring(8, 8), evicting=2),
    row(
        "a pod that is moving counts too", False, requiring(8, 7), terminating("web-7"), evicting=1
    ),
    row("a broken pod uses up its PDB", True, requiring(7, 7), crashing("web-7")),
    row("then only one pod goes", False, requiring(7, 7), crashing("web-7"), evicting=1),
    row("a starting pod will free its PDB", False, requiring(7, 7), unready("web-7")),
    row("the status of its PDB lacks a ready pod", False, requiring(7, 7)),
)
def test_whether_a_pod_may_bypass_its_pdb(objects, options, expected):
    view = build_view([WEB, objects], options)
    evicting = sorted(view.pods_on("b"), key=lambda pod: pod.name)[: options.get("evicting", 0)]

    assert pdb_turns.has_turn(view, view.pods_on("a")[0], evicting, moment()) is expected
