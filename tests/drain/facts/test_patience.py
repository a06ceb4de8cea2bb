"""When the patience for a workload ends, and what still keeps its pod then."""

import json

from tests.support import builders
from tests.support.builders import moment, node
from tests.support.policy.tables import (
    Like,
    build_drain,
    build_view,
    command,
    crashing,
    deployment,
    moved,
    released,
    replica,
    row,
    stateful_set,
    table,
    unready,
    waiting_since,
)
from unmoor.drain import decision
from unmoor.drain.context import MoveContext, RolloutState, Template
from unmoor.drain.messages.rulings import Obstacle, find_obstacle
from unmoor.drain.recovery import old_template
from unmoor.model import names
from unmoor.model.disruption import NOT_RECOVERED
from unmoor.model.kinds import PODS
from unmoor.model.moment import HOUR

WEB = "Deployment shop/web"
SET = {"unmoor.maxWait": "72h"}
THREE = [*(replica(f"web-{index}", 100 * HOUR) for index in range(3)), deployment(3)]
TWO_OF_THREE = [replica(), replica("web-1"), crashing("web-2"), deployment(3)]
MEMBERS = [replica(f"web-{index}", kind="StatefulSet") for index in range(2)]
STANDBYS = [replica(), unready("web-1", HOUR), unready("web-2", HOUR), deployment(3)]
LOST = command(
    "Succeeded", "earlier", 2 * HOUR, ended_s=HOUR, moved=(moved(ready=3),), outcome=NOT_RECOVERED
)


def waiting(causes):
    text = causes if isinstance(causes, str) else json.dumps(causes)
    return node(annotations=waiting_since(73 * HOUR) | {names.WAITING_FOR: text})


OVER = waiting({WEB: 0})


def build_context(objects, options):
    view = build_view(objects, options)
    state = RolloutState(options.get("template", Template.PASSED))
    method, started = options.get("method", "drift"), builders.at(-HOUR)
    drain = build_drain(
        view, view.node("a"), method, started, options.get("moved", ()), find_rollout=lambda: state
    )
    return MoveContext(view, drain, moment())


@table(
    row("no wait", False, THREE),
    row("the wait is over", True, THREE, OVER),
    row("that of another workload", False, THREE, waiting({"Deployment shop/api": 0})),
    row("that of the node", False, THREE, waiting({"node": 0})),
    row("its own began later", False, THREE, waiting({"node": 0, WEB: 2 * 3600})),
    row("an unreadable record", False, THREE, waiting("[]")),
    row("a record of 0.8.0", True, THREE, node(annotations=waiting_since(73 * HOUR))),
    row("consolidation", False, THREE, OVER, method="consolidation"),
    row("a wait that is set", True, THREE, OVER, settings=SET),
    row("a longer one", False, THREE, OVER, settings={"unmoor.maxWait": "74h"}),
    row("a new replica has restarted it", False, THREE, OVER, replica("web-2", 2 * HOUR)),
)
def test_whether_the_patience_has_ended(objects, options, expected):
    facts = decision.get_facts(build_context(objects, options), objects[0])

    assert facts.has_patience_ended is expected


@table(
    row("nothing", None, THREE),
    row(
        "before the canary has passed",
        Obstacle.CANARY,
        THREE,
        settings=SET,
        template=Template.UNTESTED,
    ),
    row("during a halt", Obstacle.HALT, THREE, settings=SET, template=Template.FAILED),
    row(
        "a missing image",
        Obstacle.CANNOT_START,
        THREE,
        replica("web-2", HOUR, error="ImagePullBackOff"),
    ),
    row(
        "a missing Secret",
        Obstacle.CANNOT_START,
        THREE,
        replica("web-2", HOUR, error="CreateContainerConfigError"),
    ),
    row("a refusal", Obstacle.CANNOT_START, THREE, deployment(4, refusal="denied")),
    row("one pod may be away, and is", None, TWO_OF_THREE),
    row("this drain has taken it", None, TWO_OF_THREE, moved=(moved(ready=3, broken=0),)),
    row("an earlier one has", None, TWO_OF_THREE, LOST),
    row("two pods are away", Obstacle.BELOW_FLOOR, TWO_OF_THREE, crashing("web-3"), deployment(4)),
    row("a leader", Obstacle.BELOW_FLOOR, STANDBYS),
    row("the last of two", Obstacle.LAST_POD, replica(), crashing(), deployment(2)),
    row(
        "a majority",
        Obstacle.MAJORITY,
        MEMBERS,
        crashing("web-2", kind="StatefulSet"),
        stateful_set(3),
    ),
)
def test_what_keeps_a_pod_after_its_patience(objects, options, expected):
    assert (
        find_obstacle(decision.get_facts(build_context(objects, options), objects[0])) is expected
    )


@table(
    row("the newest pod crashes", Like(name="web-1"), replica(), crashing()),
    row("or stays unready", Like(name="web-1"), replica(), unready(age_s=HOUR)),
    row("it is still starting", None, replica(), unready()),
    row("a newer one works", None, crashing(), replica("web-2", 60)),
    row(
        "it had worked for hours",
        None,
        replica(),
        replica("web-1", 8 * HOUR, is_ready=False, since_s=HOUR),
    ),
)
def test_whether_new_pods_fail_on_old_nodes(objects, options, expected):
    view = build_view([objects, deployment(3)], options)

    assert old_template.find_failed_start(view, objects, moment()) == expected


@table(
    row("a leader", 2, STANDBYS),
    row("whose surge has begun", 2, STANDBYS, released()),
    row("no ready pod", 0, STANDBYS, unready("web-0")),
    row("two ready pods", 0, STANDBYS, replica("web-1")),
    row("a standby crashes", 0, STANDBYS, crashing()),
)
def test_which_pods_are_standbys(objects, options, expected):
    assert len(old_template.list_standbys(build_view(objects, options), moved().uid)) == expected


def test_the_end_of_a_wait_keeps_a_majority_of_gangs():
    """Each of three groups has a leader and two workers, and those of the last one crash."""
    objects = [stateful_set(3), waiting({"StatefulSet shop/w0": 0})]
    for index, build in enumerate((replica, replica, crashing)):
        name = f"w{index}"
        fields = {"kind": "StatefulSet", "labels": {names.GANG_LABELS[0]: name}}
        objects += [replica(f"web-{index}", **fields), stateful_set(2, name)]
        objects += [build(f"{name}-{worker}", 1800, **fields) for worker in range(2)]
    view = build_view(objects)
    ctx = MoveContext(
        view, build_drain(view, view.node("a"), "drift", builders.at(-HOUR)), moment()
    )

    obstacle = find_obstacle(decision.get_facts(ctx, view.all(PODS)["shop", "w0-0"]))

    assert obstacle is Obstacle.MAJORITY
