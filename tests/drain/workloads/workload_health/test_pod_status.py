"""What the status and the probes of one pod show about its start."""

import pytest

from tests.support.builders import moment
from tests.support.policy.tables import (
    OLD_S,
    Like,
    ago,
    build_view,
    crashing,
    flapping,
    host,
    pending,
    replica,
    row,
    table,
    unready,
)
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import pod_status
from unmoor.model.moment import HOUR


def with_last_run(restarts, run_s, ended_s, **fields):
    """Return a pod whose container last ran for ``run_s``, until ``ended_s`` ago."""
    run = {"startedAt": ago(run_s and ended_s + run_s), "finishedAt": ago(ended_s)}
    container = {"restartCount": restarts, "lastState": {"terminated": run}}
    return replica(status={"containerStatuses": [container]}, **{"since_s": ended_s} | fields)


def after_init(ended_s, exit_code=0):
    init = {"state": {"terminated": {"finishedAt": ago(ended_s), "exitCode": exit_code}}}
    return crashing(status={"initContainerStatuses": [init]})


def probed(startup=None, readiness=None, name="main"):
    return {"name": name, "startupProbe": startup, "readinessProbe": readiness}


def started_in(*seconds):
    return [replica(f"web-{i}", since_s=OLD_S - start_s) for i, start_s in enumerate(seconds)]


@table(
    row("a ready pod", 0, replica()),
    row("since its start", 30, unready()),
    row("since it failed", 20, unready(age_s=HOUR, since_s=20)),
    row("not in the queue", 10, unready(status={"startTime": ago(10)})),
    row("without a node", 0, pending(why="")),
    row("bound a moment ago", 0, pending(on="a")),
    row("running without conditions", 0, replica(status={"conditions": []})),
    row("Pending on its node", HOUR, pending(why="", on="a")),
    row(
        "scheduled",
        30,
        unready(status={"conditions": [{"type": "PodScheduled", "status": "True"}]}),
    ),
)
def test_how_long_a_pod_has_been_unready(objects, options, expected):
    assert workload_health.get_unready_s(objects[0], moment(**options)) == expected


@table(
    row("starting", None, unready(age_s=299)),
    row("at the limit", Like("shop/web-1 has not become ready within 5m"), unready(age_s=300)),
    row("an error", Like("is in CrashLoopBackOff"), crashing(age_s=1)),
    row("an error of the past", None, crashing(is_ready=True)),
    row("no error", None, unready(error="ContainerCreating")),
    row("between its crashes", Like("keeps crashing"), flapping()),
)
def test_how_a_pod_has_failed(objects, options, expected):
    assert workload_health.describe_failure(objects[0], 300, moment(**options)) == expected


@table(
    row("no error", False, unready()),
    row("just started", True, crashing(age_s=59)),
    row("a minute later", False, crashing(age_s=60)),
    row("an init container has just ended", True, after_init(10)),
    row("it has just failed", False, after_init(10, exit_code=1)),
    row("it is running", False, crashing(status={"initContainerStatuses": [{}]})),
)
def test_whether_an_error_is_new(objects, options, expected):
    assert workload_health.has_new_error(objects[0], moment(**options)) == expected


@table(
    row("two restarts", False, with_last_run(2, 10, 5)),
    row("a minute for each restart", True, with_last_run(3, 10, 179)),
    row("after that", False, with_last_run(3, 10, 180)),
    row("at most ten minutes", False, with_last_run(30, 10, 600)),
    row("twice its last run", True, with_last_run(3, 1000, 1999)),
    row("after twice its last run", False, with_last_run(3, 1000, 2000)),
    row("runs of an hour", True, with_last_run(3, HOUR, 5)),
    row("longer runs", False, with_last_run(3, HOUR + 1, 5)),
    row("ready again long after the crash", False, with_last_run(3, 10, HOUR, since_s=5)),
    row("restarted after its backoff", True, with_last_run(3, 10, 400, since_s=100)),
    row("it stayed Ready during the crash", True, with_last_run(3, 10, 5, since_s=HOUR)),
    row("a run without a start", True, with_last_run(3, None, 5, age_s=600)),
    row("a run without an end", True, with_last_run(3, None, None, age_s=600, since_s=5)),
    row("the average run", True, replica(age_s=4900, restarts=3, since_s=1900)),
    row("after twice the average", False, replica(age_s=5000, restarts=3, since_s=2000)),
)
def test_whether_a_pod_keeps_crashing(objects, options, expected):
    assert workload_health.keeps_crashing(objects[0], moment(**options)) == expected


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        (unready(age_s=HOUR), False),
        (unready(age_s=700, since_s=100), False),
        (unready(age_s=701, since_s=100), True),
        (unready(age_s=HOUR, since_s=100, phase="Pending"), False),
        (with_last_run(3, 100, 10, age_s=2410), False),
        (with_last_run(3, 100, 10, age_s=2411), True),
        (with_last_run(3, HOUR, 10, age_s=4 * HOUR), False),
        (with_last_run(3, HOUR + 1, 10, age_s=4 * HOUR), True),
        (unready(age_s=1810, since_s=10, restarts=3), False),
    ],
)
def test_whether_a_pod_worked_before_it_failed(pod, expected):
    assert pod_status.has_failed_late(pod) == expected


SLOW = {"initialDelaySeconds": 20, "periodSeconds": 10, "failureThreshold": 6}
TWICE = {"initialDelaySeconds": 30, "periodSeconds": 5, "successThreshold": 2}
SIDECARS = [probed(SLOW, name="proxy"), probed(readiness=TWICE, name="no-startup-probe")]


@table(
    row("nothing is known", (0, 0, ""), replica()),
    row("the slowest sibling", (40, 60, Like("needed 40s")), started_in(10, 40)),
    row("a bare pod", (10, 15, Like("needed 10s")), replica(since_s=OLD_S - 10, owners=())),
    row("an outlier", (10, 15, Like("needed")), started_in(10, 10, 301)),
    row("five minutes are no outlier", (300, 450, Like("needed")), started_in(10, 10, 300)),
    row("nor is four times the median", (400, 600, Like("needed")), started_in(100, 100, 400)),
    row("nor two of five", (500, 750, Like("needed")), started_in(10, 10, 10, 400, 500)),
    row("unknown starts", (400, 600, Like("needed")), started_in(0, 0, 0, 400)),
    row("the cap", (7200, 7200, Like("capped at 2h")), started_in(7200)),
    row("just at the cap", (4800, 7200, Like(without="capped")), started_in(4800)),
    row("a later failure", (0, 0, ""), started_in(7201)),
    row("a restart", (0, 0, ""), replica(since_s=OLD_S - 10, restarts=1)),
    row("not ready", (0, 0, ""), unready(since_s=10)),
    row("no time", (0, 0, ""), replica(since_s=None)),
    row("ready before its start", (0, 0, ""), replica(since_s=OLD_S + 10)),
    row("its node is gone", (10, 15, Like()), replica(since_s=OLD_S - 10, on="gone")),
    row("its node recovered", (10, 15, Like()), started_in(100), host("a", "True", OLD_S - 90)),
    row("both at once", (0, 0, ""), started_in(100), host("a", "True", OLD_S - 100)),
    row("its node recovered later", (100, 150, Like()), started_in(100), host("a", "True", 5)),
    row(
        "an init container was retried",
        (10, 15, Like()),
        replica(
            since_s=OLD_S - 10,
            status={"initContainerStatuses": [{"restartCount": 1, "state": {"terminated": {}}}]},
        ),
    ),
    row("recorded", (0, 99, Like("recorded")), replica(), recorded_s=99),
    row("a startup probe", (20, 140, Like("probes")), replica(spec={"containers": [probed(SLOW)]})),
    row(
        "a readiness probe", (30, 100, Like()), replica(spec={"containers": [probed(None, TWICE)]})
    ),
    row("both probes", (30, 150, Like()), replica(spec={"containers": [probed(SLOW, TWICE)]})),
    row(
        "containers start together",
        (30, 140, Like()),
        replica(spec={"containers": [probed(SLOW), probed(None, TWICE, "other")]}),
    ),
    row(
        "sidecars start first",
        (40, 220, Like()),
        replica(spec={"containers": [probed(SLOW)], "initContainers": SIDECARS}),
    ),
)
def test_the_usual_and_the_longest_start(objects, options, expected):
    start = workload_health.get_start_time(build_view(objects), objects[0], **options)

    assert start[:3] == expected


@pytest.mark.parametrize(
    ("settings", "start_s", "expected"),
    [
        ({}, 60, "10m (timing.surgeTimeout)"),
        ({}, 720, "12m (measured)"),
        ({}, 9 * HOUR, "2h (measured)"),
        ({"timing.surgeTimeout": "3m"}, 720, "3m (timing.surgeTimeout)"),
    ],
)
def test_only_a_default_timeout_grows_with_the_start(settings, start_s, expected):
    view, start = build_view([], {"settings": settings}), (start_s, start_s, "measured")

    timeout = workload_health.describe_timeout(
        view, "timing.surgeTimeout", workload_health.StartTime(*start)
    )

    assert timeout == expected
