"""``unmoor sim replay --demand prometheus`` on a real Prometheus with a week of samples."""

import asyncio
import json
from contextlib import suppress
from datetime import datetime

import pytest
from click.testing import CliRunner

from tests.support.app.node_group_dumps import READY, pod, protected_node, write_dump
from tests.support.e2e.chart import run_tool
from tests.support.e2e.prometheus import run_prometheus
from tests.support.real_time import eventually
from unmoor.app.cli import main
from unmoor.app.operator.prometheus import PrometheusClient
from unmoor.model.moment import HOUR
from unmoor.runtime.ports import Unreachable
from unmoor.sim.demand.kube_state_metrics import METRICS, STEP_S, read_recording
from unmoor.sim.demand.recording import WorkloadName

END_S = int(datetime.fromisoformat(READY[0]["lastTransitionTime"]).timestamp())
"""The time of the dump."""
WEEK_S = 7 * 24 * 3600
START_S = END_S - WEEK_S
PROD = '{cluster="prod"}'
WEB, DB = WorkloadName("deployment", "default", "web"), WorkloadName("statefulset", "default", "db")


def list_samples():
    """``web`` changes every hour, and has two exporters. ``db`` has a gap, and no honor_labels."""
    web = f'{METRICS["deployment"]}{{namespace="default",deployment="web"'
    for exporter, offset_s in (("a", 0), ("b", 20)):
        for at_s in range(offset_s, WEEK_S, 120):
            yield f'{web},cluster="prod",pod="{exporter}"}} {2 + at_s // 3600 % 2} {START_S + at_s}'
    yield f'{web},cluster="staging"}} 50 {END_S - 60}'
    yield from list_samples_without_cluster()
    db = 'cluster="prod",namespace="monitoring",exported_namespace="default",statefulset="db"'
    for at_s in range(0, WEEK_S, 120):
        if not 24 * HOUR < at_s < 27 * HOUR:
            yield f"{METRICS['statefulset']}{{{db}}} 1 {START_S + at_s}"
    yield "# EOF\n"


def list_samples_without_cluster():
    """Only the job ``shared`` has two clusters. The others have two exporters in one."""
    hour = range(60)
    counts = {
        'job="shared",site="eu",pod="a"': dict.fromkeys(hour, 2),
        'job="shared",site="us",pod="b"': dict.fromkeys(hour, 9),
        'job="lagging",pod="a"': {minute: minute + 1 for minute in hour},
        'job="lagging",pod="b"': {minute: minute for minute in hour},
        'job="restarted",pod="a"': dict.fromkeys(hour[:29], 2),
        'job="restarted",pod="b"': dict.fromkeys(hour[29:], 9),
    }
    for labels, by_minute in counts.items():
        series = f'{METRICS["deployment"]}{{namespace="default",deployment="web",{labels}}}'
        yield from (f"{series} {n} {END_S - 3600 + 60 * at}" for at, n in by_minute.items())


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    directory = tmp_path_factory.mktemp("prometheus")
    (file := directory / "samples.txt").write_text("\n".join(list_samples()))
    args = ("openmetrics", "--max-block-duration=500h", file, directory / "data")
    filled = run_tool("promtool", "tsdb", "create-blocks-from", *args)
    assert filled.returncode == 0, filled.stderr

    with run_prometheus(directory, []) as url:

        def is_up():
            with suppress(Unreachable):
                return asyncio.run(PrometheusClient(url).query("vector(1)"))
            return False

        eventually("Prometheus", is_up, timeout_s=120)
        yield url


def replay(url, directory, demand):
    web = pod("web-abc-0", "a")
    web["metadata"]["labels"]["pod-template-hash"] = "abc"
    web["metadata"]["ownerReferences"][0]["name"] = "web-abc"
    pods = (web, pod("db-0", "a", owner="StatefulSet"), pod("cart-0", "a", "600m"))
    dump = write_dump(directory, protected_node("a", "m5.4xlarge"), *pods)
    args = (f"--from={dump}", f"--demand={demand}", f"--prometheus-url={url}", "--hours=0.05")
    return CliRunner().invoke(main, ["sim", "replay", *args, "--output=json"])


async def test_a_range_beyond_the_limit_on_points_is_read_whole(url):
    client, month_s = PrometheusClient(url, timeout_s=60), 30 * 24 * 3600
    with pytest.raises(Unreachable, match="11,000 points"):
        await client.query_range(METRICS["deployment"], END_S - month_s, END_S, STEP_S)

    recording = await read_recording(client, PROD, END_S, month_s)

    assert (recording.start_s, recording.duration_s) == (START_S, WEEK_S)
    assert recording.series.keys() == {WEB, DB}
    changes = recording.series[WEB].changes
    assert [count for _, count in changes] == [2, 3] * 84
    assert all(
        0 <= at_s - START_S - hour * HOUR <= STEP_S for hour, (at_s, _) in enumerate(changes)
    )
    assert "has only 7d of the 30d" in recording.notes[0]
    [gap] = recording.describe_problems(recording.series)
    assert "gaps for statefulset default/db, in which" in gap
    assert "lasts 2h5" in gap


def test_a_replay_follows_the_time_before_its_dump(url, tmp_path):
    result = replay(url, tmp_path, f"prometheus{PROD}")

    assert result.exit_code == 0, result.output
    report = json.loads(result.stdout)
    demand = report["demand"]
    assert (demand["coveredWorkloads"], demand["workloads"], demand["coveredCpuShare"]) == (
        2,
        3,
        0.5,
    )
    assert (demand["start"], report["figures"]["churnEvents"]) == ("2025-03-02T07:57:00Z", 2)


@pytest.mark.parametrize(
    ("demand", "message"),
    [
        ("prometheus", "several clusters (prod, staging); select one"),
        ('prometheus{cluster="typo"}', "has no samples of kube_deployment_spec_replicas{cluster="),
        (
            'prometheus{job="shared"}',
            "default/web disagree for 10m or more; they differ in site (eu, us); select one",
        ),
        ("prometheus{cluster=prod}", "parse error"),
    ],
)
def test_a_wrong_selection_is_named(url, tmp_path, demand, message):
    result = replay(url, tmp_path, demand)

    assert (result.exit_code, message in result.output) == (1, True), result.output


@pytest.mark.parametrize(
    ("selector", "last"), [('{job="lagging"}', 60), ('{job="restarted"}', 9), ('{site="eu"}', 2)]
)
async def test_exporters_of_one_cluster_may_differ_briefly(url, selector, last):
    recording = await read_recording(PrometheusClient(url, timeout_s=60), selector, END_S, HOUR)

    assert recording.series[WEB].changes[-1][1] == last
