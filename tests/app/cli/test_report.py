"""``unmoor report`` judges an adoption from the daily record."""

import asyncio
import csv
import json
import re
from math import ceil, pi, sin

import pytest
from click.testing import CliRunner

from tests.support.app import loopback_cluster, v1_dumps
from tests.support.app.fortnights import Scenario, encode_sample, generate
from tests.support.app.kubectl_dumps import encode_list
from tests.support.app.usage_dumps import ADOPTED, BEFORE, days, dump, encode
from tests.support.lifecycle.usage import RecordedCluster, Recorder
from unmoor.app.bundled import find_example
from unmoor.app.cli import main
from unmoor.model import names, usage_record
from unmoor.model.core.meta import Ref
from unmoor.model.usage_record import Day, Stage

STEP_S = 600
STEPS_PER_DAY = 24 * 3600 // STEP_S


def run(items, *args):
    return CliRunner().invoke(main, [*args, "--from=-"], input=encode_list(*items))


def change_usage(recorded, **sums):
    return tuple(Day(day.date, day.stage, day.usage._replace(**sums)) for day in recorded)


class ScriptedPool:
    """Runs a number of pods on nodes that cost 0.2 USD/h each."""

    def __init__(self, cluster, name) -> None:
        self._cluster, self._name = cluster, name
        self._pods, self._nodes, self._started = [], 0, 0

    def resize(self, pods, nodes, evictions=0) -> None:
        cluster, name = self._cluster, self._name
        for index in range(self._nodes, nodes):
            cluster.add_node(f"{name}{index}", name)
        for index in range(nodes, self._nodes):
            cluster.remove_node(f"{name}{index}")
        self._nodes = nodes
        for _ in range(evictions):
            cluster.remove_pod(self._pods.pop(0), is_evicted=True)
        while len(self._pods) > pods:
            cluster.remove_pod(self._pods.pop())
        while len(self._pods) < pods:
            self._started += 1
            self._pods.append(cluster.start_pod(f"{name}-{self._started}", f"{name}0"))


@pytest.mark.slow
def test_a_fortnight_with_growing_demand_shows_the_true_saving():
    cluster = RecordedCluster("web", "batch")
    web, batch = ScriptedPool(cluster, "web"), ScriptedPool(cluster, "batch")
    paid = would_have_paid = 0
    for step in range(14 * STEPS_PER_DAY):
        day = step / STEPS_PER_DAY
        pods = round(60 * (1 + day / 42) * (1 + 0.25 * sin(2 * pi * day)))
        # Both controllers leave a partly empty node, so the cost is not proportional to demand.
        theirs, ours = ceil(pods / 2.8), ceil(pods / 3.3)
        cluster.set_pool("web", is_adopted=day >= 7)
        if day < 7:
            web.resize(pods, theirs, evictions=step % 4 == 3)
        elif day < 8:
            web.resize(pods, round(theirs + (ours - theirs) * (day - 7)), evictions=1)
        else:
            web.resize(pods, ours, evictions=step % 8 == 0)
            paid, would_have_paid = paid + ours, would_have_paid + theirs
        batch.resize(pods // 2, ceil(pods // 2 / 2.8))
        # The controller is down for half a day, and restarts every other day.
        if 3 <= day < 3.5 or step % (2 * STEPS_PER_DAY) == 0:
            cluster.recorders = [] if 3 <= day < 3.5 else [Recorder()]
        elif not cluster.recorders:
            cluster.recorders = [Recorder()]
        cluster.run(STEP_S, STEP_S)

    report = json.loads(v1_dumps.run(dump(cluster.text, ("web", "batch")), "report", "-o", "json"))

    control, pool = report["pools"]
    cost, evictions = pool["changes"]["cost"], pool["changes"]["evictions"]
    assert pool["after"]["spendPerDay"] > pool["before"]["spendPerDay"] * 0.95
    assert cost["change"] == pytest.approx(paid / would_have_paid - 1, abs=0.03)
    assert pool["savingPerDay"] == pytest.approx((would_have_paid - paid) * 0.2 / 6 / 6, rel=0.2)
    assert (cost["judgement"], evictions["judgement"]) == ("lower", "lower")
    assert abs(cost["controlChange"]) < 0.03
    assert [pool[stage]["hours"] for stage in ("before", "cleanup", "after")] == [156, 24, 144]
    assert pool["cleanup"]["evictionsPerDay"] == STEPS_PER_DAY
    assert (control["changes"], report["control"]) == ({}, ["batch"])


def test_the_report_and_the_history_give_the_same_result():
    items = dump(encode(web=BEFORE + ADOPTED, batch=days(Stage.BEFORE, 1, *[50] * 4, *[45] * 4)))

    for command in ("report", "history"):
        text = v1_dumps.read_report(items, command)

        assert "Pool web costs 10.00 USD a day less since its adoption" in text
        assert "11.1% lower, allowing for -10.0% in the other pools" in text
        assert "evictions per pod is about the same" in text
    assert "Evictions a day 10.0 80.0 10.0" in v1_dumps.read_report(items, "report")


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        ((80, 80), "cannot be judged: that needs 3 whole days"),
        ((100, 101, 100), "costs about the same"),
        ((80, 115, 90), "too early to tell whether"),
        ((40, 115, 90), "unit varies so much from day to day"),
        ((120, 121, 119), "costs 20.0 USD a day more"),
    ],
)
def test_a_change_needs_enough_days_and_must_exceed_their_variation(after, expected):
    items = dump(encode(web=BEFORE + days(Stage.AFTER, 6, *after)))

    assert expected in v1_dumps.read_report(items, "report")


def test_quiet_weekends_do_not_hide_a_change_that_shows_on_every_day_of_the_week():
    before = days(Stage.BEFORE, 1, 100, 100, 100, 10, 10, 100, 100)
    after = days(Stage.AFTER, 9, 50, 50, 5, 5, 50, 50)

    assert "50.0% lower" in v1_dumps.read_report(dump(encode(web=before + after)), "report")


def test_days_with_nodes_but_no_requests_count_in_the_cost():
    idle = change_usage(days(Stage.AFTER, 9, 80, 80), cpu_hours=0, pod_hours=0)

    text = v1_dumps.read_report(dump(encode(web=BEFORE + ADOPTED + idle)), "report")

    assert "USD per unit hour 0.0417 0.0396 0.0556" in text
    assert "a day less" not in text


def test_a_costly_pool_that_appears_later_does_not_change_the_control():
    flat, costly = days(Stage.BEFORE, 1, *[50] * 8), days(Stage.BEFORE, 5, *[500] * 4)
    items = dump(encode(web=BEFORE + ADOPTED, batch=flat, gpu=costly))

    assert "20.0% lower, allowing for +0.0%" in v1_dumps.read_report(items, "report")


@pytest.mark.parametrize(("control_usd", "is_doubted"), [(45, False), (35, True)])
def test_a_change_that_the_other_pools_share_is_not_credited(control_usd, is_doubted):
    batch = days(Stage.BEFORE, 1, *[50] * 4, *[control_usd] * 4)

    text = v1_dumps.read_report(dump(encode(web=BEFORE + ADOPTED, batch=batch)), "report")

    assert ("is a change in the other pools" in text) == is_doubted


@pytest.mark.parametrize(
    ("scenario", "expected"),
    [
        (Scenario(prices=0.85), "%, which is not counted."),
        (Scenario(departed_gpus=2), "Pool default cannot be judged, because the share of GPUs"),
        (Scenario(pods=2), "Pool default cannot be judged, because the average size of the pods"),
        (Scenario(hours=8), "Pool default cannot be judged, because too many days are only partly"),
        (Scenario(control_cost=1.3), "most of the difference is a change in the other pools"),
    ],
)
def test_another_cause_is_named_instead_of_a_saving(scenario, expected):
    text = v1_dumps.read_report(dump(usage_record.encode(generate(1, scenario))), "report")

    assert expected in text
    assert "a day less" not in text


def test_a_weekly_peak_is_compared_with_the_same_day_of_the_week():
    before = days(Stage.BEFORE, 1, 100, 300, 100, 100, 100, 100, 100)
    after = days(Stage.AFTER, 9, 279, 93, 93, 93, 93)

    assert "7.0% lower" in v1_dumps.read_report(dump(encode(web=before + after)), "report")


def test_days_without_offerings_are_marked():
    items = dump(encode(web=BEFORE + ADOPTED))

    text = v1_dumps.read_report(items, "report")

    assert "Prices are not held constant, because an earlier version recorded 7 days" in text
    assert v1_dumps.run(items, "report", "-o", "csv").count(",False\n") == 7


@pytest.mark.parametrize(
    ("flags", "code", "expected"),
    [
        ((), 0, "too early to tell"),
        (("--since=2024-05-13",), 0, "50.0% lower"),
        (("--until=2024-05-12",), 0, "50.0% higher"),
        (("--since=2024-05-02",), 0, "cannot be judged"),
        (("--since=2025-01-01",), 1, "use dates from 2024-05-01 to 2024-05-19"),
        (("--since=2024-05-13", "--until=2024-05-12"), 2, "is after --until"),
    ],
)
def test_a_range_of_dates_is_compared_with_the_days_before_the_adoption(flags, code, expected):
    items = dump(encode(web=BEFORE + days(Stage.AFTER, 6, *[150] * 7, *[50] * 7)))

    result = run(items, "report", *flags)

    assert (result.exit_code, expected in result.output) == (code, True)


def test_a_record_is_found_in_another_namespace_unless_there_are_several():
    *items, config = dump(encode(web=BEFORE + ADOPTED))
    a, b = (config | {"metadata": config["metadata"] | {"namespace": n, "uid": n}} for n in "ab")

    assert "20.0% lower" in v1_dumps.read_report([*items, a], "report")
    assert "select one with --namespace" in run([*items, a, b], "report").stderr
    assert "20.0% lower" in v1_dumps.read_report([*items, a, b], "report", "--namespace=b")


async def test_a_live_cluster_is_searched_for_the_record(tmp_path):
    ref = Ref("ConfigMap", usage_record.CONFIG_MAP_NAME, namespace="ops")
    data = {usage_record.DATA_KEY: encode(web=BEFORE + ADOPTED)}
    async with loopback_cluster.serve_cluster(tmp_path, "v1") as cluster:
        cluster.server.create(Ref("Namespace", "ops"), {"metadata": {"name": "ops"}})
        cluster.server.create(ref, {"metadata": {"name": ref.name}, "data": data})

        argv = ["report", f"--kubeconfig={cluster.kubeconfig}"]
        result = await asyncio.to_thread(CliRunner().invoke, main, argv)

    assert "20.0% lower" in result.stdout


def test_the_sample_shows_a_report_and_says_that_it_is_made_up():
    result = CliRunner().invoke(main, ["report", "--sample"])

    assert "a day less since its adoption" in result.stdout
    assert "made up" in result.stderr
    assert find_example("sample-record.json").read_text() == encode_sample()


@pytest.mark.parametrize("output", ["html", "markdown"])
def test_a_document_of_the_sample_says_that_it_is_made_up(output):
    document = CliRunner().invoke(main, ["report", "--sample", "-o", output]).stdout

    assert document.index("made up") < document.index("a day less")
    assert "allows for the change in the other pools" in document


def test_other_prices_are_refused_instead_of_ignored():
    result = run(dump(encode(web=BEFORE)), "report", "--prices=+50%")

    assert result.exit_code == 2
    assert "remove --prices" in result.stderr


def test_a_first_day_with_a_restart_still_has_daily_rates():
    items = dump(encode(web=BEFORE + change_usage(ADOPTED, hours=23.9)))

    assert "per pod 0.100 0.800 0.100" in v1_dumps.read_report(items, "report")


@pytest.mark.parametrize(("pool", "cell"), [("dec-2026", "'dec-2026"), ("decoder", "decoder")])
def test_a_pool_name_that_looks_like_a_date_stays_text_in_the_csv(pool, cell):
    assert f"\n{cell}," in v1_dumps.run(dump(encode(**{pool: BEFORE})), "report", "-o", "csv")


def test_a_gap_is_empty_in_the_csv_and_has_no_bar():
    items = dump(encode(web=BEFORE + ADOPTED))

    rows = list(csv.DictReader(v1_dumps.run(items, "report", "-o", "csv").splitlines()))

    assert [row["spend_usd"] for row in rows[3:6]] == ["95.0", "", "80.0"]
    assert (rows[4]["date"], rows[4]["evictions"]) == ("2024-05-05", "")
    assert v1_dumps.run(items, "report", "-o", "html").count("<rect") == 3 * 7


def test_a_renamed_pool_is_named_and_can_be_joined():
    items = dump(encode(old=BEFORE, web=ADOPTED))

    assert "pass --renamed old=NAME" in v1_dumps.read_report(items, "report")
    assert "20.0% lower" in v1_dumps.read_report(items, "report", "--renamed=old=web")
    assert "recorded pools (old, web)" in run(items, "report", "--renamed=old=wbe").stderr


def test_one_pool_can_be_selected_and_keeps_its_control():
    items = dump(encode(old=BEFORE, web=ADOPTED, batch=days(Stage.BEFORE, 1, *[50] * 8)))

    text = v1_dumps.read_report(items, "report", "nodepool/web", "--renamed=nodepool/old=web")

    assert "in the other pools" in text
    assert "Pool batch" not in text
    assert "no nodepool/wbe; use one of batch, old, web" in run(items, "report", "wbe").stderr


def test_less_than_a_day_is_summed_up_as_it_was_counted():
    [day] = days(Stage.BEFORE, 1, 2, evictions=4)
    items = dump(encode(web=(day._replace(usage=day.usage._replace(hours=0.1)),)))

    text = v1_dumps.read_report(items, "report")

    assert "4 evictions and 0 seconds of downtime." in text
    assert "Evictions a day 4 total per pod - Seconds down a day 0 total per pod -" in text


@pytest.mark.parametrize(
    ("hours", "expected"), [([], "neither yet"), ([0.005], "18 seconds before and nothing after")]
)
def test_a_new_adoption_says_what_the_record_has(hours, expected):
    [day] = days(Stage.BEFORE, 1, 2)
    before = [day._replace(usage=day.usage._replace(hours=length)) for length in hours]
    items = dump(encode(web=(*before, *days(Stage.CLEANUP, 2, 2))))

    assert f"the record has {expected}." in v1_dumps.read_report(items, "report")


def test_names_stay_text():
    name = '=1+1,"<img src=x>\n[a](b)\x1b[31m|'
    items = dump(encode(**{name: BEFORE + ADOPTED}))
    text, markdown, table, page = (
        v1_dumps.run(items, "report", "-o", output)
        for output in ("text", "markdown", "csv", "html")
    )

    assert "\x1b" not in text + markdown + table + page
    assert {row[0][:5] for row in csv.reader(table.splitlines()[1:])} == {"'=1+1"}
    assert "<img" not in page
    assert not any("<img" in plain or "](" in plain for plain in markdown.split("`")[::2])


def test_a_damaged_record_fails_only_the_report():
    items = dump('{"version":1,')

    report, history = run(items, "report", "-o", "json"), run(items, "history", "-o", "json")

    assert (report.exit_code, report.stdout) == (1, "")
    assert json.loads(history.stdout)["commands"] == []
    assert all("unmoor-record is damaged" in result.stderr for result in (report, history))
    assert "unmoor-record" not in v1_dumps.run(items, "check")


@pytest.mark.parametrize("output", ["text", "markdown", "json", "csv", "html"])
def test_a_missing_record_is_explained(output):
    result = run(dump("")[:-1], "report", "-o", output)

    assert (result.exit_code, "no daily record yet" in result.output) == (0, True)


@pytest.mark.parametrize("flags", [(), ("--anonymize",)])
def test_a_dump_has_the_record(flags):
    items = dump(encode(payments=BEFORE + ADOPTED, ledger=BEFORE), ("payments",))

    text = v1_dumps.run(items, "dump", *flags)

    def read(source):
        pools = json.loads(v1_dumps.run(source, "report", "-o", "json"))["pools"]
        return [pool | {"pool": ""} for pool in pools]

    assert read(text) == read(items)
    assert ("payments" in text or "ledger" in text) == (not flags)


def test_an_anonymized_dump_withholds_a_damaged_record():
    text = v1_dumps.run(dump('{"payments'), "dump", "--anonymize")

    assert "payments" not in text
    assert "is damaged" in CliRunner().invoke(main, ["report", "--from=-"], input=text).stderr


def test_a_measure_has_one_figure_and_none_while_it_is_uncertain():
    batch = days(Stage.BEFORE, 1, *[50] * 4, *[45] * 4)
    steady, erratic = (
        v1_dumps.read_report(dump(encode(web=BEFORE + after, batch=batch)), "report")
        for after in (ADOPTED, days(Stage.AFTER, 6, 40, 115, 90))
    )

    assert "unit is 11.1% lower" in steady
    assert re.search(r"USD per unit hour [\d. ]+ -11.1% Evictions", steady)
    assert "unit varies so much from day to day that it is too early to tell." in erratic
    assert re.search(r"USD per unit hour [-\d. ]+ uncertain Evictions", erratic)


@pytest.mark.parametrize("recorded", [BEFORE, ADOPTED, BEFORE + ADOPTED])
@pytest.mark.parametrize("command", ["report", "report -o markdown", "report -o html", "history"])
def test_standalone_mode_has_no_adoption(command, recorded):
    items = dump(encode(web=recorded))
    [claim] = (item for item in items if item["kind"] == "NodeClaim")
    claim["metadata"]["annotations"] = {names.MANAGED_BY: "cluster"}

    text = v1_dumps.read_report(items, *command.split())

    assert "USD" in text
    assert not re.search("adopt|released|cannot be judged", text)
