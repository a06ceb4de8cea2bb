"""The one formula for the length of a drain, and its agreement with ``unmoor impact``."""

from tests.analysis.impact.test_predict import members, web
from tests.support.builders import moment, pdb
from tests.support.policy.tables import build_view, deployment, pool, replica, row, table
from unmoor.analysis.impact.predict import predict
from unmoor.analysis.impact.schema import Scope
from unmoor.analysis.impact.timing import RETRY_S
from unmoor.drain.durations import drain_length
from unmoor.drain.durations.drain_length import NODE_DELETE_S, Assumptions
from unmoor.drain.durations.pod_times import Bound
from unmoor.model import names

SLOW = {"terminationGracePeriodSeconds": 300}
ADOPTED = pool({names.SURGE_BY_DEFAULT: "true"})


def estimate_s(view, bound, **assumed):
    length = drain_length.estimate(view, view.pods_on("a"), Assumptions(bound, **assumed))
    return length.drained_s - NODE_DELETE_S


@table(
    row("no pod", (0, 0)),
    row("a spare pod", (2, 30), web("abbb")),
    row("a pod that surges", (12, 40), web("a")),
    row("three members", (228.5, 920), members("aaa", SLOW)),
    row("under a deadline", (200, 200), members("aaa", SLOW), max_stop_s=60),
    row("without floors", (69.5, 300), members("aaa", SLOW), keeps_floors=False),
    row("with surges for speed", (22, 60), web("a" * 8)),
    row(
        "a single member after a surge",
        (12, 40),
        members("a"),
        deployment(1, "api"),
        replica("api-0"),
    ),
    row(
        "two owners under one PDB",
        (12, 40),
        replica(),
        replica("api-0", labels={"app": "web"}),
        pdb(allowed=1),
    ),
)
def test_the_usual_and_the_longest_time(objects, options, expected):
    view = build_view([ADOPTED, objects])

    assert tuple(estimate_s(view, bound, **options) for bound in Bound) == expected


@table(
    row("three members", 2, members("aaa", SLOW)),
    row("a single replica", 1, web("a")),
    row("three replicas", 3, web("aaa")),
    row("eight replicas", 2, web("a" * 8)),
)
def test_impact_gives_the_usual_time_apart_from_the_retries_of_kubectl(objects, options, expected):
    view = build_view([ADOPTED, objects], options)

    [node] = predict(view.freeze(), moment(), Scope(nodes=("a",))).nodes

    assert 0 <= node.with_unmoor.seconds - estimate_s(view, Bound.USUAL) <= expected * RETRY_S
