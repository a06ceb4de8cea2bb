"""The surges that only save time, for the pod web-0 of a Deployment of 8.

Its rolling update keeps six pods, and adds two.
"""

from tests.support.builders import moment, node, pdb
from tests.support.policy.tables import (
    FULL_QUOTA,
    OPT_OUT,
    PROTECTED,
    ago,
    build_drain,
    build_view,
    crashing,
    deployment,
    edit,
    pending,
    pool,
    released,
    replica,
    revision,
    row,
    seen,
    table,
    unready,
)
from unmoor.drain import decision
from unmoor.drain.context import MoveContext, RolloutState, Template
from unmoor.drain.durations import batch_limits
from unmoor.drain.surges import optional_surge
from unmoor.model import names
from unmoor.model.moment import MINUTE
from unmoor.model.state.observations import QueryKind

ADOPTED = pool({names.SURGE_BY_DEFAULT: "true"})
TURN, BEHIND_SURGES = "wait max-unavailable", "wait surging"
TWO_STARTING = [unready("web-6"), unready("web-7")]


def web(*changed, **fields):
    return [ADOPTED, deployment(8, **fields), [replica(f"web-{i}") for i in range(8)], changed]


def one_at_a_time(healthy=8):
    status = {"desiredHealthy": 7, "currentHealthy": healthy, "expectedPods": 8}
    budget = pdb(min_available=None, max_unavailable=1, allowed=max(healthy - 7, 0))
    return edit(budget, status=status)


def surging(name="web-0", since_s=30, **fields):
    """Return a pod that was released while all eight were ready."""
    return released(name, since_s, annotations={names.SURGE_REPLICAS: "8"} | fields)


def decide(objects, options):
    view = build_view(objects, options)
    pods = {pod.name: pod for node in "ab" for pod in view.pods_on(node)}
    drain = build_drain(
        view,
        view.node("a"),
        "drift",
        ago(60),
        may_surge=options.get("may_surge", True),
        find_rollout=lambda: options.get("rollout", RolloutState()),
    )
    ctx = MoveContext(view, drain, moment())
    ctx.evicting += [pods[name] for name in options.get("evicting", ())]
    ctx.releasing += [pods[name] for name in options.get("releasing", ())]
    move = decision.decide(ctx, pods["web-0"])
    return f"{move.action.name.lower()} {move.reason or ''}".strip()


@table(
    row("the floor can spare it", "evict", web(unready("web-7"))),
    row("the floor cannot", "surge", web(TWO_STARTING)),
    row("this step has used the floor", "surge", web(), evicting=["web-1", "web-2"]),
    row("and maxSurge", TURN, web(TWO_STARTING), releasing=["web-1", "web-2"]),
    row("its PDB can spare it", "evict", web(), one_at_a_time()),
    row("its PDB cannot", "surge", web(unready("web-7")), one_at_a_time(7)),
    row("this step has used the PDB", "surge", web(), one_at_a_time(), evicting=["web-1"]),
    row("one more pod would not satisfy the PDB", "evict", web(TWO_STARTING), one_at_a_time(6)),
    row("a PDB that forbids evictions", "evict", web(), pdb(min_available="100%")),
)
def test_a_pod_surges_if_its_floor_or_its_pdb_cannot_spare_it(objects, options, expected):
    """The Eviction API refuses an eviction that a PDB does not allow."""
    assert decide(objects, options) == expected


@table(
    row("the Deployment declines", TURN, web(TWO_STARTING, annotations={names.SURGE: "false"})),
    row("it opts out", "evict", web(TWO_STARTING, annotations=OPT_OUT)),
    row("the pool declines", TURN, web(TWO_STARTING), pool({names.SURGE_BY_DEFAULT: "false"})),
    row("the setting", TURN, web(TWO_STARTING), settings={"unmoor.surge": "annotated"}),
    row("no maxSurge", TURN, web(TWO_STARTING, strategy={"rollingUpdate": {"maxSurge": 0}})),
    row("a partial drain", TURN, web(TWO_STARTING), may_surge=False),
    row("a deploy", TURN, web(TWO_STARTING), revision(2)),
    row("a quota", TURN, web(TWO_STARTING, refusal=FULL_QUOTA)),
    row(
        "a dry run has failed",
        TURN,
        web(TWO_STARTING),
        seen=seen(QueryKind.RESTORE_DRY_RUN, "web-0", problem="FAILED"),
    ),
)
def test_a_pod_that_cannot_surge_waits_for_its_turn(objects, options, expected):
    assert decide(objects, options) == expected


AT_FLOOR = web(TWO_STARTING, surging(), unready("web-8"))
ONE_IS_BACK = web(unready("web-7"), surging(), unready("web-8"))
OTHERS = [surging("web-1", 40), surging("web-2", 40), unready("web-8"), unready("web-9")]


@table(
    row("at the floor", BEHIND_SURGES, AT_FLOOR),
    row("an evicted pod is back", "evict surging", ONE_IS_BACK),
    row("but its PDB cannot spare it", BEHIND_SURGES, ONE_IS_BACK, one_at_a_time(7)),
    row(
        "an older one goes first",
        BEHIND_SURGES,
        ONE_IS_BACK,
        surging("web-1", 40),
        unready("web-9"),
    ),
    row(
        "a newer one does not", "evict surging", ONE_IS_BACK, surging("web-1", 9), unready("web-9")
    ),
    row("released pods go before others", BEHIND_SURGES, web(unready("web-7"), OTHERS)),
    row(
        "unless they are protected",
        "evict",
        web(unready("web-7"), OTHERS, [surging(n, 40, **PROTECTED) for n in ("web-1", "web-2")]),
    ),
    row(
        "a surge on request",
        BEHIND_SURGES,
        ONE_IS_BACK,
        deployment(8, annotations={names.SURGE: "true"}),
    ),
)
def test_a_released_pod_goes_as_soon_as_it_can_be_spared(objects, options, expected):
    assert decide(objects, options) == expected


LATE = web([unready(f"web-{i}", 11 * MINUTE) for i in (6, 7, 8)], surging(since_s=11 * MINUTE))


@table(
    row("a quota", "undo_surge", web(TWO_STARTING, surging(), refusal=FULL_QUOTA)),
    row("no node", "undo_surge", AT_FLOOR, surging(since_s=400), pending("web-8", 400)),
    row("a node may come", BEHIND_SURGES, AT_FLOOR, pending("web-8", 30)),
    row("a crash", "undo_surge", AT_FLOOR, surging(since_s=70), crashing("web-8", 70)),
    row("a first error", BEHIND_SURGES, ONE_IS_BACK, crashing("web-8", 30)),
    row("a late pod", "undo_surge", LATE),
    row("a new PDB forbids evictions", "undo_surge", AT_FLOOR, pdb(min_available=100)),
    row(
        "its eviction is still refused",
        "undo_surge",
        web(surging(since_s=11 * MINUTE), replica("web-8", 600)),
        seen=seen(QueryKind.EVICTION, "web-0", problem="TOO_MANY_REQUESTS"),
    ),
    row(
        "the canary's halt is recorded first",
        BEHIND_SURGES,
        LATE,
        rollout=RolloutState(Template.UNTESTED, has_unready_surges=True),
    ),
)
def test_a_futile_surge_is_undone_and_does_not_fail(objects, options, expected):
    assert decide(objects, options) == expected


@table(
    row("its PDB allows the only eviction", False),
    row("but not a second one", True, replica("web-1", on="a")),
)
def test_whether_a_drain_may_need_a_surge(objects, options, expected):
    view = build_view([web(objects), one_at_a_time(), node(is_cordoned=True)], options)
    pod = view.pods_on("a")[0]
    ctx = MoveContext(view, build_drain(view, view.node("a"), "drift", ago(60)), moment())

    assert optional_surge.may_be_needed(view, pod, decision.get_facts(ctx, pod).floor) is expected


@table(
    row("maxUnavailable and maxSurge", (4, 2), web()),
    row("a PDB and maxSurge", (3, 1), web(), one_at_a_time()),
    row("without surges", (1, 1), web(annotations={names.SURGE: "false"}), one_at_a_time()),
)
def test_an_estimate_counts_the_surges_but_a_deadline_does_not(objects, options, expected):
    view = build_view(objects, options)

    limit = batch_limits.find_limit(view, view.pods_on("a")[0])

    assert (limit.pods, limit.without_surges().pods) == expected
