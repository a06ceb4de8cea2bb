"""The row and the action that the table gives to twenty everyday pods."""

from tests.drain.test_table import DRAINERS, MEMBER, members, replicas
from tests.support.builders import moment
from tests.support.policy.tables import (
    ago,
    build_drain,
    build_view,
    crashing,
    deployment,
    pending,
    pool,
    released,
    replica,
    revision,
    row,
    table,
    unready,
)
from unmoor.drain import decision
from unmoor.drain.clients.waits import Wait
from unmoor.drain.context import MoveContext
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.facts.pod_facts import GivenFacts
from unmoor.model import names
from unmoor.model.moment import MINUTE

PINNED = {"nodeSelector": {names.HOSTNAME: "a"}}
WITHOUT_ROOM = replicas(1, released(since_s=5 * MINUTE), pending(age_s=5 * MINUTE))
STARTING = [released(), unready()]


def on_a(count, **fields):
    return replicas(count, *(replica(f"web-{i}", on="a", **fields) for i in range(count)))


@table(
    row("a Deployment of 8", "Spare EVICT", replicas(8)),
    row("a Deployment of 3", "Surge SURGE", replicas(3)),
    row("Recreate", "Spare EVICT", replicas(1, strategy={"type": "Recreate"})),
    row("a member", "Spare EVICT", members(3), by="drift"),
    row("after another member", "Needed WAIT", members(3, pending(age_s=0, **MEMBER))),
    row("an unready pod", "Unprotected EVICT", replicas(3, unready("web-0"))),
    row("a replaced pod", "Spare EVICT", replicas(1, released(), replica("web-1", 30))),
    row("a successor that starts", "Needed WAIT", replicas(1, STARTING)),
    row(
        "a successor that crashes",
        "Needed KEEP",
        replicas(1, released(since_s=25 * MINUTE), crashing(age_s=25 * MINUTE)),
        by="drift",
        age_s=25 * MINUTE,
    ),
    row("no room under a cordon", "Needed WAIT", WITHOUT_ROOM, age_s=5 * MINUTE),
    row("and that is accepted", "NoRoom EVICT", WITHOUT_ROOM, age_s=5 * MINUTE, pends=True),
    row(
        "no room for an autoscaler", "Needed WAIT", WITHOUT_ROOM, by="autoscaler", age_s=5 * MINUTE
    ),
    row(
        "a spot warning", "HardEnd EVICT", members(3, unready(**MEMBER)), by="autoscaler", left_s=35
    ),
    row("the third pod of 8", "Surge SURGE", on_a(8), evicting=2),
    row("an opt-out", "SurgeUndone UNDO_SURGE", replicas(1, STARTING, surge="false"), by="drift"),
    row("a rollout", "Delayed WAIT", replicas(1), revision(), by="drift"),
    row("two pinned pods", "Pinned EVICT", on_a(2, spec=PINNED), evicting=1),
    row("a crashing sibling", "Surge SURGE", replicas(8, crashing(age_s=10 * MINUTE)), by="drift"),
    row(
        "the choice of a node",
        "Needed KEEP",
        members(3, crashing(age_s=10 * MINUTE, **MEMBER)),
        by="consolidation",
        age_s=None,
    ),
    row(
        "a neighbour's surge",
        "Delayed WAIT",
        members(1),
        deployment(1, "api"),
        replica("api-0"),
        by="drift",
    ),
    row(
        "an annotation",
        "Postponed WAIT",
        replica(owners=()),
        by="drift",
        given={"has_do_not_disrupt": True},
    ),
)
def test_the_row_of_a_pod(objects, options, expected):
    view = build_view([pool({names.SURGE_BY_DEFAULT: "true"}), objects])
    pod, *siblings = (pod for pod in view.pods_on("a") if pod.name.startswith("web"))
    started = ago(options.get("age_s", 0))
    wait = Wait(started, ago(0), others=99, allows_pending=options.get("pends", False))
    waits = {describe_workload(view, pod): wait} if started else {}
    drainer = DRAINERS[options.get("by", "cordon")]
    drain = build_drain(
        view, view.node("a"), started=started, waits=waits, left_s=options.get("left_s"), **drainer
    )
    ctx = MoveContext(view, drain, moment())
    ctx.evicting += siblings[: options.get("evicting", 0)]

    move = decision.decide(ctx, pod, GivenFacts(**options.get("given", {})))

    assert f"{move.row} {move.action.name}" == expected
